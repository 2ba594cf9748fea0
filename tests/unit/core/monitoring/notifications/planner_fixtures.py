"""The setup that `test_planner` shares with other test modules."""

from cloudless.core.model import NotificationStatus
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR
from cloudless.core.monitoring.notifications.messages import format_report
from cloudless.core.monitoring.notifications.planner import NotificationPlanner
from cloudless.core.monitoring.problems.catalog import build_problem


def problem(kind, subject, severity=ERROR, **fields):
    return build_problem(kind, subject, f"{kind} {subject}", "Repair it.", severity=severity, **fields)


OFFLINE = problem("node-offline", "h1", workloads=["shop/db"])
CRASH = problem("workload-crash-looping", "shop/web")
LAG = problem("volume-standby-lagging", "shop/data")


class Destination:
    def __init__(self):
        self.planner, self.status, self.now_s, self.messages = NotificationPlanner(), NotificationStatus(), 0, []

    def run(self, duration_s, *problems, step_s=5, is_leader=True):
        """Return the titles that are sent while the problems exist."""
        count = len(self.messages)
        for _ in range(duration_s // step_s):
            self.now_s += step_s
            self.planner.update(self.status, problems, self.now_s)
            report, self.status = self.planner.plan(self.now_s * 1000, is_leader=is_leader)
            if not report.is_empty:
                self.messages.append(format_report(report, "Sent by h2."))
        return [message.title.removeprefix("cloudless: ") for message in self.messages[count:]]


SITE = {"workloads": ["shop/web"], "routes": ["https://shop.example.com"]}
FAILING = problem("route-failing", "shop/shop.example.com", CRITICAL, **SITE)


def labels(ops):
    return [message.title.split(": ")[1] for message in ops.messages]
