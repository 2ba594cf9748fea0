"""Select the release whose images can read the data that a recovery has restored from before a data upgrade."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.compose.releases.rollback import RollbackOptions
from cloudless.core.compose.releases.services import Services, as_started, list_services, map_released
from cloudless.core.model import ComposeProjectRecord, VolumeRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.database_versions import is_other_version, may_have_major
from cloudless.errors import Conflict


def list_unreadable_volumes(view: View, namespace: str) -> list[VolumeRecord]:
    """Return the volumes whose data has another version than the deployed image."""
    deployed = list_services(view, namespace)
    volumes = _map_upgraded_volumes(view, namespace).items()
    return [
        volume for name, volume in volumes if name in deployed and is_other_version(volume, name, deployed[name].spec)
    ]


def select_matching_release(view: View, project: ComposeProjectRecord) -> RollbackOptions:
    """Select the newest release that can read those volumes. Another database keeps its image. Raises Conflict."""
    deployed, upgraded = list_services(view, project.namespace), _map_upgraded_volumes(view, project.namespace)
    unreadable = list_unreadable_volumes(view, project.namespace)
    for summary in reversed(project.releases):
        released = map_released(view, project.namespace, summary.number)
        outdated = {name: volume for name, volume in upgraded.items() if not _can_read(released, name, volume)}
        if summary.has_succeeded and not any(volume in unreadable for volume in outdated.values()):
            kept = {name: as_started(deployed[name]) for name in outdated if name in deployed and name in released}
            return RollbackOptions(number=summary.number, substitutes=kept)
    raise Conflict("no stored release has an image of that version")


def _map_upgraded_volumes(view: View, namespace: str) -> Mapping[str, VolumeRecord]:
    records = (stored.record for stored in list_stored_volumes(view, namespace))
    return {record.other_version.workload: record for record in records if record.other_version is not None}


def _can_read(services: Services, name: str, volume: VolumeRecord) -> bool:
    if name not in services or volume.other_version is None:
        return False
    spec = services[name].spec
    return not is_other_version(volume, name, spec) and may_have_major(spec.image, volume.other_version.current_major)
