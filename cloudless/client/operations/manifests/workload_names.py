"""Extract workload names from a manifest without validating it.

This lets users delete workloads even if their manifest is invalid.
"""

from __future__ import annotations

from cloudless.adapters.yaml_documents import load_documents
from cloudless.errors import FieldViolation, InvalidSpec


def list_workload_names(text: str) -> list[str]:
    """Return `namespace/name` for each workload, or only the name if no namespace is set. Raises InvalidSpec."""
    names, problems = [], []
    for number, document in enumerate(load_documents(text), 1):
        metadata = document.get("metadata") if isinstance(document, dict) else None
        name = metadata.get("name") if isinstance(metadata, dict) else None
        if not isinstance(name, str) or not name:
            problems.append(
                FieldViolation(f"document {number}: metadata.name", "is required to identify the workload to delete")
            )
            continue
        namespace = metadata.get("namespace") if isinstance(metadata, dict) else None
        names.append(f"{namespace}/{name}" if namespace else name)
    if problems:
        raise InvalidSpec(problems)
    return names
