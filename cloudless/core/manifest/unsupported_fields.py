"""Reject manifest fields that this version does not implement yet. The fields can already be parsed, validated and
stored.

A manifest that sets a field with `unsupported_by` to a non-default value is rejected, so that users do not rely on a
setting that has no effect. When an executor implements the field, remove the executor from the field's declaration.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.declaration import locate_fields
from cloudless.core.manifest.serialization import write_spec
from cloudless.core.model import ExecutorKind, WorkloadSpec
from cloudless.core.text.field_reader import FieldViolations

ALL_EXECUTORS = tuple(ExecutorKind)
"""Marks a field that no executor supports, or an unsupported field that does not depend on the executor."""

UNSUPPORTED: Mapping[str, tuple[ExecutorKind, ...]] = {
    located.path: located.field.unsupported_by
    for located in locate_fields(SPEC, in_key_order=True)
    if located.field.unsupported_by
}
"""Maps each field path to the executors that do not support the field."""


def reject_unsupported(
    spec: WorkloadSpec, problems: FieldViolations, unsupported: Mapping[str, tuple[ExecutorKind, ...]] = UNSUPPORTED
) -> None:
    """Report a validation error for each unsupported field that a workload spec sets."""
    applicable = {path: executors for path, executors in unsupported.items() if spec.executor in executors}
    data = write_spec(spec, only=tuple(path.partition(".")[0].removesuffix("[]") for path in applicable))
    for path, executors in applicable.items():
        unsupported_by = "this version" if executors == ALL_EXECUTORS else f"the {spec.executor.value} executor"
        for field_path, _ in _find_values(data, path.split("."), "spec"):
            problems.add(field_path, f"is not supported by {unsupported_by}")


def _find_values(data: object, names: list[str], path: str) -> Iterator[tuple[str, object]]:
    """Yield the path and value of each manifest field that matches a path pattern. `names` contains the components of
    the pattern.
    """
    if not names:
        yield path, data
        return
    name, *rest = names
    value = data.get(name.removesuffix("[]")) if isinstance(data, dict) else None
    if value is None:
        return
    if name.endswith("[]") and isinstance(value, list):
        for index, item in enumerate(value):
            yield from _find_values(item, rest, f"{path}.{name.removesuffix('[]')}[{index}]")
    else:
        yield from _find_values(value, rest, f"{path}.{name}")
