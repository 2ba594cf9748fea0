"""Convert or edit a self-contained Compose project in a subprocess.

Each project gets a new process. The Compose converter therefore takes no memory between requests, and the values in one
request are never in the same process as another request.
"""

from __future__ import annotations

import pickle
from typing import Any

from cloudless.adapters.manifest_reader.process import ReaderProcess, WorkerKind
from cloudless.core.compose.edited_settings import WorkloadEdit
from cloudless.core.compose.self_contained.inputs_and_outputs import ConvertedProject, NamespaceFacts, SubmittedProject
from cloudless.core.compose.self_contained.source_edits import EditedSource

_COMPOSE = WorkerKind(
    module="cloudless.adapters.manifest_reader.compose_worker",
    subject="Compose project",
    size_hint="use fewer services, values or YAML aliases, or run `cloudless compose plan` on your own machine",
)


async def convert_in_subprocess(submitted: SubmittedProject, facts: NamespaceFacts) -> ConvertedProject:
    """Raises TooLarge if the conversion exceeds a resource limit, and Unavailable if the process fails."""
    converted: ConvertedProject = await _send(submitted, facts, "", None)
    return converted


async def edit_in_subprocess(
    submitted: SubmittedProject, facts: NamespaceFacts, service: str, edit: WorkloadEdit
) -> EditedSource | None:
    """Run `edit_source`. Raises the same errors as a conversion."""
    edited: EditedSource | None = await _send(submitted, facts, service, edit)
    return edited


async def _send(*request: object) -> Any:
    process = ReaderProcess(_COMPOSE)
    try:
        return await process.send(pickle.dumps(request))
    finally:
        await process.stop()
