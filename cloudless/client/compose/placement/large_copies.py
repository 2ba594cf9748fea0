"""Ask before a deployment copies a large amount of local data to the cluster."""

from __future__ import annotations

from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.hooks import Confirmation
from cloudless.client.compose.placement.folder_sizes import format_folders, measure_folders
from cloudless.client.operations.artifacts.artifact_push import list_pushed
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.model import ArtifactKind
from cloudless.core.text.quantities import format_size

UNCONFIRMED_COPY_BYTES_MAX = 10**9


def confirm_large_copy(invocation: Invocation, conversion: Conversion) -> None:
    """On a terminal, ask before the deployment uploads a large amount of new data."""
    folders = conversion.prerequisites.folders.values()
    if not folders or not invocation.hooks.is_interactive():
        return
    artifacts = list_pushed(invocation.client, invocation.namespace)
    pushed = {artifact.name: artifact.size_bytes for artifact in artifacts if artifact.kind is ArtifactKind.FOLDER}
    sizes = {folder: size for folder, size in measure_folders(folders).items() if size > pushed.get(folder.name, 0)}
    new_bytes = sum(size - pushed.get(folder.name, 0) for folder, size in sizes.items())
    if new_bytes > UNCONFIRMED_COPY_BYTES_MAX:
        problem = f"{format_size(new_bytes)} would be copied to the cluster from {format_folders(sizes)}"
        confirmation = Confirmation(
            namespace=invocation.namespace, problem=problem, question="Copy the files?", details=[problem]
        )
        invocation.hooks.confirm(invocation.client, confirmation)
