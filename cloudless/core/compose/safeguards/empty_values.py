"""Detect deployed values that a missing variable or env file would erase.

Many projects have optional variables that are never set. A release therefore records which variables had a value. For a
variable that the release does not list, the deployed setting is compared with the new one.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.project import EmptyInput, ProjectInputs, format_path
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.model import ReleaseSource, WorkloadSpec
from cloudless.core.redaction import REDACTED

_LISTED_MAX = 5


def find_empty_values(
    inputs: ProjectInputs, manifests: Mapping[str, Manifest], deployed: Mapping[str, WorkloadSpec], last: ReleaseSource
) -> Iterator[Risk]:
    """`manifests` and `deployed` are keyed by service, and `last` is the source of the deployed release."""
    for name, paths in find_erased_variables(inputs, manifests, deployed, last).items():
        yield Risk(
            RiskKind.EMPTY_VALUE,
            f"variable {name} is unset or empty, which would erase its deployed value in {_summarize(paths)}",
            f"set {name} in the project's env file or in the environment",
        )
    updated = manifests.keys() & deployed.keys()
    for file in inputs.empty_env_files:
        if file.service in updated and file.name not in last.empty_inputs:
            yield from _find_removed_variables(file, manifests[file.service], deployed[file.service])


def find_erased_variables(
    inputs: ProjectInputs, manifests: Mapping[str, Manifest], deployed: Mapping[str, WorkloadSpec], last: ReleaseSource
) -> dict[str, list[str]]:
    """Map each empty variable to the deployed settings that it would erase."""
    updated = manifests.keys() & deployed.keys()
    settings: dict[str, list[str]] = {}
    for empty in inputs.empty_variables:
        if empty.service in updated:
            is_erased = _erases_setting(empty, manifests[empty.service], deployed[empty.service], last)
        else:
            is_erased = bool(updated) and not empty.service and empty.name in last.set_variables
        if is_erased:
            settings.setdefault(empty.name, []).append(format_path(empty.path[:4]).removeprefix("services."))
    return settings


def _erases_setting(empty: EmptyInput, manifest: Manifest, deployed: WorkloadSpec, last: ReleaseSource) -> bool:
    values = _read_values(empty, manifest, deployed)
    if values is None:
        return empty.name in last.set_variables
    old, new = values
    if not old or old == new:
        return False
    if not new or empty.name in last.set_variables:
        return True
    return empty.name not in last.empty_inputs and REDACTED not in old and len(new) < len(old)


def _read_values(empty: EmptyInput, manifest: Manifest, deployed: WorkloadSpec) -> tuple[str, str] | None:
    """Return the deployed and the new text of a setting, or None if the setting cannot be compared."""
    spec = manifest["spec"]
    match empty.path[2:]:
        case ("environment", str(name)):
            return deployed.env.get(name, ""), str((spec.get("env") or {}).get(name, ""))
        case ("command" | "entrypoint", *_):
            words = (*(spec.get("command") or ()), *(spec.get("args") or ()))
            return " ".join((*deployed.command, *deployed.args)), " ".join(map(str, words))
    return None


def _find_removed_variables(file: EmptyInput, manifest: Manifest, deployed: WorkloadSpec) -> Iterator[Risk]:
    kept = manifest["spec"].get("env") or {}
    if removed := sorted(name for name, value in deployed.env.items() if value and name not in kept):
        yield Risk(
            RiskKind.EMPTY_VALUE,
            f"env file {file.name} is missing or empty, and service {file.service} would lose {_summarize(removed)}",
            "restore the file",
        )


def _summarize(names: list[str]) -> str:
    unique = list(dict.fromkeys(names))
    more = f" and {len(unique) - _LISTED_MAX} more" if len(unique) > _LISTED_MAX else ""
    return ", ".join(unique[:_LISTED_MAX]) + more
