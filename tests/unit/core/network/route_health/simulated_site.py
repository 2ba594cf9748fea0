"""A site with visitors, whose responses and probes reach a route detector every five seconds."""

from collections import Counter
from itertools import cycle
from random import Random

from cloudless.core.network.route_health.detector import RouteDetector
from cloudless.core.network.route_health.evidence import ProbeResult

PAGES = ["/", "/a", "/b"]


class Site:
    """`respond` returns the status for a page and a task. The page "" is a static asset, and the status 0 a hang."""

    def __init__(self, *tasks):
        self.tasks = list(tasks or ["t1"])
        self.respond = lambda page, task: 200
        self.detector = RouteDetector("shop/web", "shop.test", frozenset("/"))
        self.random = Random(1)
        self.now_s = self.probes = 0
        self.defect = ""
        self.reports = [None]

    @property
    def fault(self):
        return self.reports[-1]

    def fail(self, *pages, status=500):
        self.respond = lambda page, task: status if page in pages else 200

    def run(self, seconds, pages=(), every_s=1.0):
        pages, due = cycle(pages), 1.0
        for _ in range(seconds // 5):
            self.now_s += 5
            responses = Counter()
            while due >= 1 and (page := next(pages, None)) is not None:
                due -= 1
                responses[page, self.respond(page, self.random.choice(self.tasks)) if self.tasks else 503] += 1
            due += 5 / every_s
            self.detector.update(responses, self.tasks, self.now_s, self.now_s * 1000)
            if targets := self.detector.select_probe_targets(self.now_s):
                self.detector.record_probes({task: self.probe(task) for task in targets}, self.now_s, self.now_s)
            if (fault := self.detector.outage and self.detector.outage.fault) != self.fault:
                self.reports.append(fault)

    def probe(self, task):
        self.probes += 1
        status = self.respond("/", task)
        reason = {0: "timeout", 301: "redirect-loop", 307: "local-redirect", 500: "application-error"}.get(status, "")
        return ProbeResult(reason, status, defect=self.defect)


def working_site(*tasks):
    site = Site(*tasks)
    site.run(75, PAGES)
    assert site.probes == 2 * len(site.tasks)
    return site
