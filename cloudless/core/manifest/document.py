"""Parse the documents of a manifest, including their kind, metadata and workload specification."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cloudless.core.manifest.declarations import METADATA
from cloudless.core.manifest.defaults import find_omitted_defaults
from cloudless.core.manifest.fields.reader import read_record
from cloudless.core.manifest.file_format_detection import detect_foreign_format
from cloudless.core.manifest.spec import read_spec
from cloudless.core.manifest.unsupported_fields import reject_unsupported
from cloudless.core.model import WorkloadSpec
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.text.field_reader import Fields, FieldViolations, describe, quote
from cloudless.errors import FieldViolation, InvalidSpec

API_VERSIONS = ("cloudless.io/v1", "cloudless/v1")
DOCUMENTS_MAX = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadManifest:
    """A workload as parsed from a manifest document.

    Defaults are filled in, except for the paths in `left_open`, whose defaults depend on the stored workload (see
    `defaults`).
    """

    namespace: str
    name: str
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    spec: WorkloadSpec = field(default_factory=WorkloadSpec)
    left_open: tuple[str, ...] = ()


def parse_manifest(document: object) -> WorkloadManifest:
    """Parse one manifest document. Raises InvalidSpec with all problems that were found."""
    problems = FieldViolations()
    manifest = _read_document(document, problems)
    if problems.found():
        raise InvalidSpec(problems.found())
    return manifest


def parse_manifests(documents: Sequence[object]) -> tuple[WorkloadManifest, ...]:
    """Parse the documents of a manifest file in order, skipping empty documents. Raises InvalidSpec."""
    if len(documents) > DOCUMENTS_MAX:
        raise InvalidSpec(
            [FieldViolation("", f"the manifest has {len(documents)} documents, but the limit is {DOCUMENTS_MAX}")]
        )
    numbered = [(number, document) for number, document in enumerate(documents, 1) if document is not None]
    if not numbered:
        raise InvalidSpec([FieldViolation("", "contains no workload")])
    problems: list[FieldViolation] = []
    manifests: list[WorkloadManifest] = []
    seen: dict[tuple[str, str], int] = {}
    for number, document in numbered:
        document_problems = FieldViolations()
        manifest = _read_document(document, document_problems)
        first = seen.setdefault((manifest.namespace, manifest.name), number)
        if first != number and manifest.name:
            document_problems.add(
                "metadata.name", f"workload {manifest.namespace}/{manifest.name} is already defined in document {first}"
            )
        problems.extend(_locate(problem, manifest, number, len(documents)) for problem in document_problems.found())
        manifests.append(manifest)
    if problems:
        raise InvalidSpec(problems)
    return tuple(manifests)


def _locate(problem: FieldViolation, manifest: WorkloadManifest, number: int, documents: int) -> FieldViolation:
    """Add the workload to a problem if its name is valid, and the document number if there are several documents."""
    is_named = all(map(NAME_PATTERN.fullmatch, (manifest.namespace, manifest.name)))
    field = problem.field if documents == 1 else ": ".join(filter(None, (f"document {number}", problem.field)))
    return FieldViolation(
        field, problem.message, f"{manifest.namespace}/{manifest.name}" if is_named else "", problem.reason_code
    )


def _read_document(document: object, problems: FieldViolations) -> WorkloadManifest:
    if not isinstance(document, dict):
        problems.add(
            "",
            f"must be a mapping with the fields `apiVersion`, `kind`, `metadata` and `spec`, not {describe(document)}",
        )
        return WorkloadManifest(namespace="", name="")
    if foreign := detect_foreign_format(document, API_VERSIONS):
        problems.add("", foreign)
        return WorkloadManifest(namespace="", name="")
    top = Fields(document, "", problems)
    _expect(top, "apiVersion", API_VERSIONS)
    _expect(top, "kind", ("Workload",))
    metadata = read_record(METADATA, top.child("metadata"))
    if not top.has("spec"):
        problems.add("spec", "is missing")
    spec = read_spec(top.child("spec"))
    reject_unsupported(spec, problems)
    top.reject_reserved("status")
    top.finish()
    return WorkloadManifest(
        namespace=metadata.namespace,
        name=metadata.name,
        labels=metadata.labels,
        annotations=metadata.annotations,
        spec=spec,
        left_open=find_omitted_defaults(document.get("spec")),
    )


def _expect(fields: Fields, name: str, allowed: tuple[str, ...]) -> None:
    expected = " or ".join(allowed)
    value = fields.take(name)
    if value is None:
        fields.problems.add(name, f"this field is required; set it to {allowed[0]}")
    elif not isinstance(value, str) or value.lower() not in map(str.lower, allowed):
        fields.problems.add(name, f"must be {expected}, not {quote(value)}")
