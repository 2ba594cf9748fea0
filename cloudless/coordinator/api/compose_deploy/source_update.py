"""Save an edit of a service in the project's stored Compose file, in the same transaction as the edit.

The file is not deployed again, because that would start stopped services and revert rollbacks.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cloudless.adapters.manifest_reader.compose_process import edit_in_subprocess
from cloudless.coordinator.api.compose_deploy import project_store
from cloudless.coordinator.api.compose_plan.observation import observe_namespace
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.state.release_transactions import fits
from cloudless.core.compose.edited_settings import WorkloadEdit
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.releases.services import get_service_name
from cloudless.core.compose.safeguards.console_changes import find_checkout
from cloudless.core.compose.self_contained.inputs_and_outputs import ENV_FILE, MAIN_FILE, SubmittedProject
from cloudless.core.compose.self_contained.source_edits import EditedSource
from cloudless.core.compose.self_contained.stored_source import StoredSource, encode_source
from cloudless.core.compose_labels import SOURCE_CONFIG
from cloudless.core.model import WorkloadRecord
from cloudless.core.plan import Change, merge_changes
from cloudless.core.state import View
from cloudless.errors import Conflict, TooLarge


@dataclass(frozen=True, slots=True)
class SourceUpdate:
    namespace: str
    original: StoredSource
    version: int
    edited: EditedSource

    def validate(self, view: View) -> None:
        """Raise Conflict if the edit cannot be saved."""
        if _find_editable(view, self.namespace) != (self.original, self.version):
            raise Conflict("the stored Compose file has changed during the edit", hint="try again")
        if self.edited.problem:
            raise Conflict(
                f"cannot save this edit in the stored Compose file: {self.edited.problem}",
                hint="make the change on the project's Deploy tab",
            )

    def list_warnings(self, view: View) -> Iterator[str]:
        yield from self.edited.warnings
        if project_store.is_outdated(view, self.namespace, self.original):
            yield (
                "the project was changed or rolled back after its Compose file was deployed; this edit does not "
                "deploy the rest of the file"
            )

    def add_to(self, access: StateAccess, view: View, change: Change, release: int) -> Change:
        """`release` is the release that `change` creates, or 0. Raises TooLarge."""
        if not release or project_store.is_outdated(view, self.namespace, self.original):
            release = self.original.release
        value = encode_source(StoredSource(self.edited.compose_file, self.edited.env_file, release))
        write, _ = project_store.plan_config_write(access, view, self.namespace, SOURCE_CONFIG, value)
        change = merge_changes(change, write, project_store.guard_project(view, observe_project(view, self.namespace)))
        if not fits(change):
            raise TooLarge(
                "the edit and the Compose file do not fit in one transaction",
                hint="make the change on the project's Deploy tab",
            )
        return change


async def prepare_source_update(view: View, record: WorkloadRecord, edit: WorkloadEdit) -> SourceUpdate | None:
    """Return None if the service does not come from a stored file."""
    namespace = record.namespace
    if (stored := _find_editable(view, namespace)) is None:
        return None
    (source, version), observed = stored, observe_project(view, namespace)
    submitted = SubmittedProject(
        name=project_store.choose_project_name(observed, project_store.get_record(view, namespace)),
        files={MAIN_FILE: source.compose_file.encode(), ENV_FILE: source.env_file.encode()},
        is_deployment=True,
    )
    edited = await edit_in_subprocess(submitted, observe_namespace(view, observed), get_service_name(record), edit)
    return SourceUpdate(namespace, source, version, edited) if edited else None


def _find_editable(view: View, namespace: str) -> tuple[StoredSource, int] | None:
    if find_checkout(project_store.get_record(view, namespace)):
        return None
    stored = project_store.find_source(view, namespace)
    return (stored[0], stored[1].number) if stored else None
