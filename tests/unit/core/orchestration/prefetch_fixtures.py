"""The setup that `test_prefetch` shares with other test modules."""

from cloudless import __version__
from cloudless.core import keys
from cloudless.core.model import (
    ClusterRecord,
    ExecutorKind,
    PrefetchStatus,
    Rollout,
    RolloutStrategy,
    TaskState,
)
from cloudless.core.model.storage.standby_download import DownloadReport
from cloudless.core.monitoring.problems.problem_list import find_suspects, find_workload_problems
from cloudless.core.orchestration import explain_workload
from cloudless.core.versions import level_of
from cloudless.core.volumes.downloads import list_standby_downloads
from tests.unit.core.orchestration.placement_groups_fixtures import STOP_FIRST, Groups

RECREATE = Rollout(strategy=RolloutStrategy.RECREATE)
NEW_IMAGE = "ghcr.io/shop/web:2"
ERROR = "cannot pull the image: manifest unknown"


def build_download_report(view, node_id, state):
    """Return the report of a node whose assigned downloads are all "pending", "failed" or "completed"."""
    download_keys = tuple(download.key for download in list_standby_downloads(view, node_id))
    return DownloadReport(
        completed=download_keys if state == "completed" else (),
        errors=dict.fromkeys(download_keys, ERROR) if state == "failed" else {},
    )


class Update(Groups):
    """A container workload on three nodes. Its agents answer a prefetch request only when the test says so."""

    def __init__(self, *volumes, rollout=STOP_FIRST, **spec):
        super().__init__()
        self.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level_of(__version__)))
        self.add("web", *volumes, group="", executor=ExecutorKind.DOCKER, image="web:1", rollout=rollout, **spec)
        self.go_on()
        self.old_ids = self.task_ids()

    def begin(self, image=NEW_IMAGE, **fields):
        self.update("web", image=image, **fields)
        self.plan()
        return self

    def requested(self):
        return [task for task in self.active() if task.desired.prefetch]

    def answer(self, *tasks, **status):
        for task in tasks or self.requested():
            prefetch = PrefetchStatus(revision=task.desired.prefetch.revision, **status)
            self.cluster.report(task.id, TaskState.RUNNING, prefetch=prefetch)
        self.plan()

    def explain(self):
        return explain_workload(self.cluster.machine, "default", "web", self.now_ms)

    def list_problems(self):
        view = self.cluster.machine
        return find_workload_problems(view, find_suspects(view), self.now_ms).problems

    def images(self):
        return {task.desired.slot: (task.desired.node_id, task.desired.spec.image) for task in self.active()}
