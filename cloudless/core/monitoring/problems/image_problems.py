"""Find the workloads whose tasks run different versions of one registry tag."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.artifacts.names import shorten_digest
from cloudless.core.model import WorkloadRecord
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.registry_images.selection import list_unpinned_workloads
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import is_compose_service


def find_mixed_versions(view: View) -> Iterator[ClusterProblem]:
    for record in list_unpinned_workloads(view):
        active = (task.desired for task in tasks_of(view, record.namespace, record.name) if task.active)
        current = (task for task in active if task.task_generation == record.task_generation and not task.run)
        tasks = [task for task in current if task.spec.registry_digest]
        nodes = {task.spec.registry_digest: task.node_id for task in tasks}
        if len(nodes) > 1:
            name = f"{record.namespace}/{record.name}"
            versions = [
                f"{shorten_digest(digest.partition(':')[2])} on {node}" for digest, node in sorted(nodes.items())
            ]
            yield build_problem(
                "workload-mixed-images",
                name,
                f"{name} runs {len(nodes)} versions of image {record.spec.image}: {join_names(versions)}",
                suggest_image_update(record),
                actions=[build_update_action(record)],
                workloads=[name],
                tasks=[task.id for task in tasks],
                nodes=[task.node_id for task in tasks],
            )


def suggest_image_update(record: WorkloadRecord) -> str:
    if is_compose_service(record):
        return "To deploy the registry's current version, run `cloudless compose up -d --pull always`."
    return "To deploy one version, set `image` to a new tag or to NAME@DIGEST, and apply the manifest."


def build_update_action(record: WorkloadRecord) -> ProblemAction:
    arguments = f"{record.spec.image} -n {record.namespace}"
    return build_action("image update", record.namespace, record.name, arguments=arguments)
