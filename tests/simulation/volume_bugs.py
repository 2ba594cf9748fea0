"""Bugs in how persistent volumes are kept, planted one at a time; see `mutations`."""

from __future__ import annotations

from tests.simulation.mutation import Mutation, Patch

BINDING = "cloudless.core.volumes.task_binding"

VOLUME_BUGS: tuple[Mutation, ...] = (
    Mutation(
        "each task gets a new volume",
        (Patch(f"{BINDING}:find_binding", "if stored is None or not stored.record.node_id", "if True"),),
        by=("VolumesKept",),
        volumes=True,
    ),
    Mutation(
        "neither leader nor agent waits for the last task with a volume",  # each of them does
        (
            Patch(
                "cloudless.core.orchestration.slot_reconciler:SlotReconciler._filter_vacated_slots",
                "occupied = {occupant.task.desired.slot for occupant in stopping}",
                "occupied: set[int] = set()",
            ),
            Patch(
                "cloudless.agent.tasks.volumes.locks:VolumeLocks.find_holder",
                'return min(holders - {desired.id, desired.overlapped_task_id}, default="")',
                'return ""',
            ),
        ),
        by=("VolumesKept",),
        volumes=True,
    ),
    Mutation(
        "a volume is copied while its task runs",  # the leader and the agent that sends it each see to that
        (
            Patch(
                "cloudless.core.volumes.moves:plan_moves",
                "elif not any(find_tasks_using(view, volume.record.id, volume.record.node_id) for volume in volumes):",
                "else:",
            ),
            Patch(
                "cloudless.agent.tasks.volumes.locks:VolumeLocks._require_ended",
                'if user := next((task.id for task in tasks if not is_final(task.state)), ""):',
                'if user := "":',
            ),
        ),
        by=("VolumesKept",),
        volumes=True,
    ),
    Mutation(
        "a silent node's task is taken to have let go of its network drive",
        (Patch("cloudless.core.volumes.drive_fencing:find_writers", "return tuple(", "return () and tuple("),),
        by=("VolumesKept",),
        kinds=("pause-agent",),
        volumes=True,
    ),
)
