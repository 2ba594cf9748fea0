"""Apply the selected namespace to manifests before they are sent.

The namespace comes from `-n`, CLOUDLESS_NAMESPACE or the context.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from cloudless.client.identity.namespace_source import NamespaceSource
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound

if TYPE_CHECKING:
    from cloudless.client.operations.manifests.files import Manifests
    from cloudless.client.transport.sync_client import Client

_DEFAULT = "default"


def apply_namespace(manifests: Manifests, namespace: str, source: NamespaceSource) -> Manifests:
    """Add the selected namespace to each manifest that does not specify a namespace. Return the updated manifests.

    Raises InvalidSpec if a document sets a different namespace than `-n` or CLOUDLESS_NAMESPACE. A document may
    override the context's namespace. Syntax errors are reported here, so their line numbers refer to the unedited text.
    """
    if not namespace or (namespace == _DEFAULT and source is NamespaceSource.CONTEXT):
        return manifests
    # Imported lazily: without a namespace, the CLI does not need to load the YAML parser.
    from cloudless.adapters.yaml_documents import load_documents
    from cloudless.client.operations.manifests.namespace_insertion import insert_namespace

    if not NAME_PATTERN.fullmatch(namespace):
        message = f"{namespace!r} is not a valid namespace: use 1 to 63 lower-case letters, digits, '-' or '.'"
        raise InvalidSpec([FieldViolation(source.value, message)])
    documents = load_documents(manifests.text)
    metadata = _find_metadata(documents)
    if source is not NamespaceSource.CONTEXT:
        with manifests.map_errors_to_files():
            _reject_conflicts(metadata, namespace, source, numbered=len(documents) > 1)
    missing = [number for number, fields in metadata.items() if fields.get("namespace") is None]
    if not missing or namespace == _DEFAULT:
        return manifests
    return replace(
        manifests,
        text=insert_namespace(manifests.text, documents, missing, namespace),
        defaulted_names=tuple(str(metadata[number].get("name")) for number in missing),
    )


def reject_duplicates_of_default(client: Client, manifests: Manifests, namespace: str, source: NamespaceSource) -> None:
    """Prevent accidental copies of workloads that already exist in the `default` namespace. Raise Conflict if the
    manifest would create such a copy.

    This can happen when another namespace is selected implicitly.

    The namespace is implicit if it comes from the context or CLOUDLESS_NAMESPACE. The user then probably wants to
    update the existing workload.
    """
    if source is NamespaceSource.OPTION:
        return
    valid_names = filter(NAME_PATTERN.fullmatch, manifests.defaulted_names)
    new_names = [name for name in valid_names if not _exists(client, namespace, name)]
    if not new_names or not _may_read_default(client):
        return
    if names := [name for name in new_names if _exists(client, _DEFAULT, name)]:
        existing = f"workload {names[0]} exists" if len(names) == 1 else f"workloads {', '.join(names)} exist"
        raise Conflict(
            f"the manifest was not applied: it sets no namespace, and {existing} in the `default` namespace. "
            f"Applying it would create a duplicate in namespace {namespace} (selected by "
            f"{source.value})",
            hint=f"to update the existing workload, add `-n default`; to create a separate workload with its own "
            f"volumes, add `-n {namespace}`",
        )


def _find_metadata(documents: list[object]) -> dict[int, dict[Any, Any]]:
    """Return the `metadata` section of each YAML document in a manifest, keyed by document number.

    Documents without `metadata` are skipped, because the coordinator rejects them.
    """
    return {
        number: metadata
        for number, document in enumerate(documents, 1)
        if isinstance(document, dict) and isinstance(metadata := document.get("metadata"), dict) and metadata
    }


def _reject_conflicts(
    metadata: dict[int, dict[Any, Any]], namespace: str, source: NamespaceSource, *, numbered: bool
) -> None:
    problems = [
        FieldViolation(
            f"document {number}: metadata.namespace" if numbered else "metadata.namespace",
            f"the manifest specifies namespace {written}, which conflicts with namespace {namespace} "
            f"(selected by {source.value})",
        )
        for number, fields in metadata.items()
        if isinstance(written := fields.get("namespace"), str) and written not in ("", namespace)
    ]
    if problems:
        undo = f"omit {source.value}" if source is NamespaceSource.OPTION else f"unset {source.value}"
        hint = (
            f"no changes were made. Either {undo} to use the manifest's namespace, or remove `metadata.namespace` to "
            f"use namespace {namespace}"
        )
        raise InvalidSpec(problems, hint=hint)


def _exists(client: Client, namespace: str, name: str) -> bool:
    from cloudless.client.transport.rpc_catalog import GET_WORKLOAD
    from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

    try:
        client.call(GET_WORKLOAD, GetWorkloadRequest(namespace=namespace, name=name))
    except NotFound:
        return False
    return True


def _may_read_default(client: Client) -> bool:
    from cloudless.client.identity.allowed_namespaces import list_bound_namespaces

    bound = list_bound_namespaces(client)
    return not bound or _DEFAULT in bound
