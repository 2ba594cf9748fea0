"""Let the user choose between bind mounts and copies of local paths. Without a terminal, the paths are copied."""

from __future__ import annotations

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hooks import Confirmation
from cloudless.client.compose.placement.folder_sizes import format_folders, measure_folders
from cloudless.client.operations.artifacts.artifact_push import list_pushed
from cloudless.core import feature_gates
from cloudless.core.model import ArtifactKind
from cloudless.core.text.quantities import format_size
from cloudless.errors import Conflict, Denied, InvalidSpec

UNCONFIRMED_COPY_BYTES_MAX = 10**9


def offer_bind_mounts(deployment: Deployment) -> None:
    """Ask whether a new project should mount its local paths from this node, if the cluster would allow that."""
    checkout, folders = deployment.local_checkout, deployment.full_conversion.prerequisites.folders
    is_new = not (deployment.record.name or deployment.deployed.services or folders.keys() & deployment.volumes.keys())
    may_ask = deployment.hooks.is_interactive() and deployment.selection.bind_mounts is None
    if checkout is None or not (
        may_ask and is_new and folders and deployment.supports(feature_gates.COMPOSE_PLACEMENT)
    ):
        return
    paths = format_folders(measure_folders(folders.values())) or ", ".join(folder.path for folder in folders.values())
    if not (_try_bind_mounts(deployment) and deployment.hooks.offer_bind_mounts(checkout.node, paths)):
        deployment.use_bind_mounts(None)


def confirm_large_copy(deployment: Deployment) -> None:
    """On a terminal, ask before the deployment uploads a large amount of new data."""
    folders = deployment.conversion.prerequisites.folders.values()
    if not folders or not deployment.hooks.is_interactive():
        return
    artifacts = list_pushed(deployment.client, deployment.namespace)
    pushed = {artifact.name: artifact.size_bytes for artifact in artifacts if artifact.kind is ArtifactKind.FOLDER}
    sizes = {folder: size for folder, size in measure_folders(folders).items() if size > pushed.get(folder.name, 0)}
    new_bytes = sum(size - pushed.get(folder.name, 0) for folder, size in sizes.items())
    if new_bytes > UNCONFIRMED_COPY_BYTES_MAX:
        problem = f"{format_size(new_bytes)} would be copied to the cluster from {format_folders(sizes)}"
        confirmation = Confirmation(
            namespace=deployment.namespace, problem=problem, question="Copy the files?", details=[problem]
        )
        deployment.hooks.confirm(deployment.client, confirmation)


def _try_bind_mounts(deployment: Deployment) -> bool:
    """Switch the deployment to bind mounts, and return whether the user may deploy it that way."""
    try:
        deployment.use_bind_mounts(deployment.local_checkout)
        deployment.check()
    except (Denied, InvalidSpec):
        return False
    except Conflict:  # A conflict, such as a reserved port, does not depend on the mounts and is handled later.
        return True
    return True
