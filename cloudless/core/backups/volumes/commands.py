"""Select the workload that runs a volume's dump, restore and check commands, and authorize them."""

from __future__ import annotations

from cloudless.core.identity.privileges import find_privileges, is_privileged
from cloudless.core.model import BackupPolicy, TaskSpec, TaskState, VolumeSnapshot, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.names import parse_name
from cloudless.errors import Conflict, Denied


def get_command_workload(view: View, policy: BackupPolicy) -> WorkloadRecord:
    """Return the workload in whose task or image the commands of a policy run. Raises Conflict or Denied."""
    writers = [record for record in _list_writers(view, policy) if policy.workload in ("", record.name)]
    if len(writers) == 1:
        _require_authorized(view, policy, writers[0])
        return writers[0]
    select = f"`cloudless backup enable {qualified(policy.namespace, policy.volume)} --workload NAME`"
    failure = f"cannot run the backup commands of volume {policy.volume}"
    if writers:
        names = ", ".join(record.name for record in writers)
        raise Conflict(f"{failure}: several services write to it ({names})", hint=f"select a service with {select}")
    selection = f" named {policy.workload}" if policy.workload else ""
    raise Conflict(
        f"{failure}: no service{selection} writes to it", hint=f"deploy the service, or select another with {select}"
    )


def map_writer_images(view: View, namespace: str, volume_name: str) -> dict[str, str]:
    """Return the images of the running tasks that write to a volume, with their digests if they are pinned."""
    images = {}
    for workload in _list_writers(view, BackupPolicy(namespace=namespace, volume=volume_name)):
        for task_id in sorted(view.tasks_of(namespace, workload.name)):
            spec = view.tasks[task_id].desired.spec
            if spec.image and view.tasks[task_id].state is TaskState.RUNNING:
                images[spec.image] = spec.image_digest or spec.registry_digest
    return images


def advise_original_image(spec: TaskSpec, snapshot: VolumeSnapshot) -> str:
    """Return a hint for a dump that the image of `spec` has failed to load, or "" if that image wrote the dump."""
    names = sorted(_build_reference(image, digest) for image, digest in snapshot.images.items())
    if not names or _build_reference(spec.image, spec.image_digest or spec.registry_digest) in names:
        return ""
    return f"the backup was written with another image; deploy {', '.join(names)}, and try again"


def _build_reference(image: str, digest: str) -> str:
    """The digest of a pushed image is stored without its algorithm."""
    if not digest or "@" in image:
        return image
    return f"{image}@{digest}" if ":" in digest else f"{image}@sha256:{digest}"


def _require_authorized(view: View, policy: BackupPolicy, workload: WorkloadRecord) -> None:
    """Raise Denied if the commands would run with privileges that their author may not use.

    The leader repeats this check before every use, because the workload may have gained privileges.
    """
    if not (policy.dump_command or policy.restore_command or policy.check_command):
        return  # a preset runs no command that the user has chosen
    if policy.privileged or is_privileged(view, policy.namespace):
        return
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(workload.namespace, workload.name))
    if find_privileges(workload.spec) or any(find_privileges(task.desired.spec) for task in tasks if not task.ended):
        raise Denied(
            f"the backup commands of volume {policy.volume} cannot run in the privileged service {workload.name}, "
            "because the user who set them is bound to projects",
            hint="an admin must set all commands of the volume in one `cloudless backup enable`",
        )


def _list_writers(view: View, policy: BackupPolicy) -> list[WorkloadRecord]:
    records = [
        workload.record
        for (namespace, _), workload in sorted(view.workloads.items())
        if namespace == policy.namespace and not workload.record.deleted_at_ms
    ]
    if (parsed := parse_name(policy.volume)) is not None:
        return [record for record in records if record.name == parsed.workload]
    return [
        record
        for record in records
        if any(mount.claim == policy.volume and not mount.read_only for mount in record.spec.volumes)
    ]
