"""Validate manifest files without a cluster, and report each problem with its file and line.

The manifests go through the same parser as on a coordinator. `CLUSTER_CHECKS` lists what the parser cannot check.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from cloudless.adapters.yaml_documents import load_documents
from cloudless.client.operations.manifests.files import STDIN, list_manifest_files, read_manifest_file
from cloudless.client.operations.manifests.source_lines import SourceLines
from cloudless.core.manifest import parse_manifest, require_dns_name
from cloudless.core.manifest.warnings import find_warnings
from cloudless.errors import FieldViolation, InvalidSpec, TooLarge

CLUSTER_CHECKS = (
    "your permissions, including privileges and priority",
    "the cluster's feature level",
    "the existence of secrets, stored files and pushed folders",
    "conflicts of host names, aliases, ports and volumes with other workloads",
    "dependency cycles in `after`",
    "redacted values and other differences from the stored workload",
    "whether a node can run the tasks",
)
"""The checks that only a cluster can make."""


@dataclass(frozen=True, slots=True)
class SourceViolation:
    """A problem in a manifest file. `line` is 0 and `field` is empty if the problem concerns the whole file."""

    file: str
    line: int
    field: str
    message: str

    @property
    def position(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file

    def __str__(self) -> str:
        return f"{self.position}: {FieldViolation(self.field, self.message)}"


@dataclass(frozen=True, slots=True)
class ValidWorkload:
    """A workload without problems. `namespace` is "" if the manifest omits it."""

    file: str
    line: int
    namespace: str
    name: str


@dataclass(slots=True)
class ValidationReport:
    workloads: list[ValidWorkload] = field(default_factory=list)
    problems: list[SourceViolation] = field(default_factory=list)
    warnings: list[SourceViolation] = field(default_factory=list)


def validate_manifests(
    names: Sequence[str], *, recursive: bool = False, read_stdin: Callable[[], bytes] | None = None
) -> ValidationReport:
    """Validate the named files and directories. A problem in one file does not hide the problems in other files."""
    validator = _Validator(read_stdin)
    for name in names:
        try:
            files = list_manifest_files(name, recursive=recursive)
        except InvalidSpec as error:
            validator.add_file_problems(name, error)
            continue
        for file in files:
            validator.validate_file(file)
    if not validator.report.workloads and not validator.report.problems:
        validator.report.problems += [SourceViolation(file, 0, "", "contains no workload") for file in validator.files]
    return validator.report


class _Validator:
    def __init__(self, read_stdin: Callable[[], bytes] | None) -> None:
        self.report = ValidationReport()
        self.files: list[str] = []
        self._read_stdin = read_stdin
        self._positions: dict[tuple[str, str], str] = {}

    def add_file_problems(self, file: str, error: InvalidSpec) -> None:
        for problem in error.problems:
            self.report.problems.append(SourceViolation(file, problem.line, "", problem.message))

    def validate_file(self, name: str) -> None:
        file = "standard input" if name == STDIN else name
        self.files.append(file)
        try:
            text = read_manifest_file(name, self._read_stdin)
            documents = load_documents(text)
        except InvalidSpec as error:
            return self.add_file_problems(file, error)
        except TooLarge as error:
            return self.report.problems.append(SourceViolation(file, 0, "", f"{error.message}; {error.hint}"))
        lines = SourceLines(text)
        for index, document in enumerate(documents):
            if document is not None:
                self._validate_document(document, file, lines, index)

    def _validate_document(self, document: object, file: str, lines: SourceLines, index: int) -> None:
        def locate(problem: FieldViolation) -> SourceViolation:
            return SourceViolation(file, lines.find_line(index, problem), problem.field, problem.message)

        namespace, name = _find_identity(document)
        start = locate(FieldViolation("metadata.name", ""))
        problems = self._check_unique(namespace or "default", name, start.position)
        try:
            manifest = parse_manifest(document)
        except InvalidSpec as error:
            problems += error.problems
        else:
            warnings = [FieldViolation("spec", warning) for warning in find_warnings(manifest.spec)]
            self.report.warnings += map(locate, (*_check_dns_name(manifest.namespace, name), *warnings))
        self.report.problems += sorted(map(locate, problems), key=lambda problem: problem.line)
        if not problems:
            self.report.workloads.append(ValidWorkload(file, start.line, namespace, name))

    def _check_unique(self, namespace: str, name: str, position: str) -> list[FieldViolation]:
        if name and (first := self._positions.get((namespace, name))):
            return [FieldViolation("metadata.name", f"workload {namespace}/{name} is already defined at {first}")]
        self._positions[namespace, name] = position
        return []


def _find_identity(document: object) -> tuple[str, str]:
    """Return the namespace and the name of a document that may be invalid. A missing value is ""."""
    metadata = document.get("metadata") if isinstance(document, dict) else None
    namespace, name = (metadata.get(key) if isinstance(metadata, dict) else None for key in ("namespace", "name"))
    return namespace if isinstance(namespace, str) else "", name if isinstance(name, str) else ""


def _check_dns_name(namespace: str, name: str) -> list[FieldViolation]:
    try:
        require_dns_name(namespace, name)
    except InvalidSpec as error:
        suffix = "; a cluster accepts this name only if the workload already exists"
        return [FieldViolation(problem.field, problem.message + suffix) for problem in error.problems]
    return []
