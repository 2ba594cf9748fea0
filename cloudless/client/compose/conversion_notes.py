"""Report the Compose settings that cloudless ignores or handles differently than Docker Compose does."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cloudless.client.compose.placement.folder_sizes import format_folders, measure_folders
from cloudless.client.progress import report, warn
from cloudless.core.cluster.seeds.common_ports import FREE_PORTS_COMMAND, UNCOMMON_PORTS
from cloudless.core.compose.compose_terms import merge_warnings
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.conversion import list_conversion_notes
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.folder_names import find_folder_path
from cloudless.core.volumes.folder_sync import ROOT


def report_conversion_notes(conversion: Conversion, *, is_handed_back: bool = False) -> None:
    """After a hand-back, the user chooses between the local databases and the cluster's, so they get no note."""
    for note in list_conversion_notes(conversion):
        report(f"note: {note}")
    folders = conversion.prerequisites.folders.values()
    if sizes := measure_folders(folder for folder in folders if folder.is_new):
        report(f"note: these local paths are copied to the cluster: {format_folders(sizes)}")
    for folder in () if is_handed_back else folders:
        for path, kind in folder.databases.items():
            top = find_folder_path(folder.name) or folder.path
            local = escape_controls(top if path == ROOT else f"{top}/{path}")
            report(f"note: {local} is not sent, because the cluster has its own {kind} data")
    for warning in conversion.warnings:
        warn(warning)


def warn_about_services(warnings: Mapping[str, Iterable[str]]) -> None:
    """Report the cluster's warnings for each service. A warning that several services share is reported once."""
    for warning in merge_warnings(warnings):
        warn(warning)


def report_reserved_ports(conversion: Conversion) -> None:
    """Report the published ports that a cluster rejects unless an admin has freed them."""
    numbers = {
        port.get(key)
        for manifest in conversion.manifests.values()
        for port in manifest["spec"].get("ports", ())
        for key in ("publish", "hostPort")
        if port.get("protocol", "tcp") == "tcp"
    }
    if reserved := sorted(UNCOMMON_PORTS.keys() & numbers):
        report(
            f"note: by default, coordinators reserve port {', '.join(map(str, reserved))}; `{FREE_PORTS_COMMAND}` "
            "frees such ports, unless the cluster was already created with --free-ports"
        )
