"""The setup that `test_auto_rollback` shares with other test modules."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.state.releases import find_project
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.shop import SETTLE_S, build_manifest, mount

ROLLED_BACK = {1: "HEALTHY", 2: "FAILED", 3: "HEALTHY"}
UPLOADS = {"volumes": mount("uploads")}


def service(name, version=1, mode="", rollout=(), **spec):
    rollout = {"rollbackRelease": True, "maxSurge": 0, "maxUnavailable": 1, **dict(rollout)}
    return build_manifest(name, env={"V": str(version), "MODE": mode}, rollout=rollout, **spec)


def map_versions(shop):
    return {name: int(spec.env["V"]) for name, spec in shop.map_running().items()}


def get_release(shop, number):
    return next(release for release in find_project(shop.view, "shop").releases if release.number == number)


async def report(shop, workload, wait_s=SETTLE_S, **fields):
    (task,) = (task for task in shop.view.tasks.values() if task.active and task.desired.workload == workload)
    await shop.put(keys.task_observed(task.id), replace(task.observed, **fields))
    await CLOCK.sleep(wait_s)
