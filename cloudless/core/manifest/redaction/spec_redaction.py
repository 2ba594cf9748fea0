"""Redact passwords in workload specifications, and restore them when a redacted manifest is applied again.

Users with read-only access must not see passwords. Any variable can be one, so only their names remain. In commands,
arguments, probes, files, labels and annotations, `credential_redaction` detects the passwords. When a manifest with
redacted values is applied, each redacted value is replaced by the stored value.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import TypeVar, cast

from cloudless.core.manifest.redaction.credential_redaction import redact_command, redact_setting
from cloudless.core.manifest.redaction.header_redaction import (
    UNMATCHED_PLACEHOLDER_MESSAGE,
    redact_headers,
    redact_task_headers,
    restore_headers,
)
from cloudless.core.model import (
    PreDeployStep,
    Probe,
    RevisionRecord,
    RunHistory,
    TaskDesired,
    TaskSpec,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.redaction import REDACTED
from cloudless.errors import FieldViolation, InvalidSpec

R = TypeVar("R")
S = TypeVar("S", WorkloadSpec, TaskSpec)
Strings = tuple[str, ...]


def redact_record(record: R) -> R:
    """Redact the passwords in a workload, revision, task or run record. Other records are returned unchanged."""
    match record:
        case WorkloadRecord() | RevisionRecord() | TaskDesired():
            redacted = redact_spec(record.spec)  # type: ignore[type-var]
            if redacted is not record.spec:
                record = replace(record, spec=redacted)  # type: ignore[type-var,arg-type]
    if isinstance(record, TaskDesired):
        return cast("R", redact_task_headers(record))
    if isinstance(record, RunHistory):
        return replace(record, runs=tuple(replace(run, args=_redact_strings(run.args)) for run in record.runs))
    if isinstance(record, WorkloadRecord) and (annotations := redact_values(record.annotations)) != record.annotations:
        return replace(record, annotations=annotations)
    return record


def restore_annotations(annotations: Mapping[str, str], stored: Mapping[str, str]) -> dict[str, str]:
    """Replace redacted annotation values with the stored values.

    Raises InvalidSpec if a redacted value does not match a stored value.
    """
    redacted = redact_values(stored)
    marked = [name for name, value in annotations.items() if REDACTED in value]
    unmatched = [name for name in marked if redacted.get(name) != annotations[name]]
    if unmatched:
        raise InvalidSpec(
            [FieldViolation(f"metadata.annotations.{name}", UNMATCHED_PLACEHOLDER_MESSAGE) for name in unmatched]
        )
    return {name: stored[name] if name in marked else value for name, value in annotations.items()}


def restore_redacted_values(spec: WorkloadSpec, existing: WorkloadSpec | None) -> WorkloadSpec:
    """Replace the redacted values in `spec` with the values from the stored specification.

    Raises InvalidSpec if a redacted value does not match a stored value, because the placeholder would otherwise become
    the password.
    """
    spec = restore_headers(spec, existing)
    marked = [name for name, value in spec.env.items() if REDACTED in value]
    marked_strings = {
        path: strings for path, strings in _list_strings(spec) if any(REDACTED in string for string in strings)
    }
    if not marked and not marked_strings:
        return spec
    stored = existing.env if existing is not None else {}
    redacted = _redact_env(stored)
    unmatched = [f"env.{name}" for name in marked if spec.env[name] not in (redacted.get(name), stored.get(name))]
    stored_strings = dict(_list_strings(existing)) if existing is not None else {}
    restored = {
        path: _restore_strings(path, strings, stored_strings.get(path, ())) for path, strings in marked_strings.items()
    }
    unmatched += [path for path, strings in restored.items() if strings is None]
    if unmatched:
        raise InvalidSpec([FieldViolation(f"spec.{path}", UNMATCHED_PLACEHOLDER_MESSAGE) for path in unmatched])
    env = {name: stored[name] if name in marked else value for name, value in spec.env.items()}
    return _with_strings(
        replace(spec, env=env), {path: strings for path, strings in restored.items() if strings is not None}
    )


def redact_spec(spec: S) -> S:
    """Return `spec` with passwords redacted, or the same object if it contains no passwords."""
    if isinstance(spec, WorkloadSpec):
        spec = redact_headers(spec)
    env = _redact_env(spec.env)
    changed = {
        path: redacted for path, strings in _list_strings(spec) if (redacted := _redact_field(path, strings)) != strings
    }
    if env != spec.env:
        spec = replace(spec, env=env)
    return _with_strings(spec, changed) if changed else spec


def redact_values(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return annotations with passwords redacted."""
    return {name: _redact_annotation(name, value) for name, value in annotations.items()}


@lru_cache(maxsize=8_192)  # list requests redact the same values repeatedly
def _redact_annotation(name: str, value: str) -> str:
    return redact_setting(name, value)


def _redact_env(env: Mapping[str, str]) -> dict[str, str]:
    return {name: _redact_variable(value) for name, value in env.items()}


def _redact_variable(value: str) -> str:
    """An empty value stays empty. A plan would otherwise report that an unset variable erases a value."""
    return value and REDACTED


# --- Commands, arguments, probes and files ---


def _list_strings(spec: WorkloadSpec | TaskSpec) -> Iterator[tuple[str, Strings]]:
    """Yield the fields that could contain a password, as (manifest path, strings) pairs. These fields are commands,
    probes, files and labels.
    """
    yield "command", spec.command
    yield "args", spec.args
    for name, probe in (("livenessProbe", spec.liveness_probe), ("readinessProbe", spec.readiness_probe)):
        if probe is not None:
            yield f"{name}.exec.command", probe.command
            yield f"{name}.http.path", (probe.path,)
    for index, file in enumerate(spec.files):
        yield f"files[{index}].content", (file.content,)
    for name, value in spec.container.labels.items():
        yield f"containerLabels.{name}", (f"{name}={value}",)
    for index, step in enumerate(spec.pre_deploy if isinstance(spec, WorkloadSpec) else ()):
        yield f"preDeploy[{index}].command", step.command
        yield f"preDeploy[{index}].args", step.args
        for name, value in step.env.items():
            yield f"preDeploy[{index}].env.{name}", (value,)


def _with_strings(spec: S, replacements: Mapping[str, Strings]) -> S:
    """Return a copy of a workload spec in which the fields listed in `replacements` have new values. The fields are
    identified by their manifest paths.
    """

    def change(name: str, probe: Probe | None) -> Probe | None:
        if probe is None:
            return None
        (path,) = replacements.get(f"{name}.http.path", (probe.path,))
        return replace(probe, command=replacements.get(f"{name}.exec.command", probe.command), path=path)

    files = [
        replace(file, content=replacements.get(f"files[{index}].content", (file.content,))[0])
        for index, file in enumerate(spec.files)
    ]
    labels = {
        name: replacements.get(f"containerLabels.{name}", (f"{name}={value}",))[0].removeprefix(f"{name}=")
        for name, value in spec.container.labels.items()
    }
    if isinstance(spec, WorkloadSpec):
        steps = (_with_step_strings(step, f"preDeploy[{i}]", replacements) for i, step in enumerate(spec.pre_deploy))
        spec = replace(spec, pre_deploy=tuple(steps))
    return replace(
        spec,
        files=tuple(files),
        container=replace(spec.container, labels=labels),
        command=replacements.get("command", spec.command),
        args=replacements.get("args", spec.args),
        liveness_probe=change("livenessProbe", spec.liveness_probe),
        readiness_probe=change("readinessProbe", spec.readiness_probe),
    )


def _with_step_strings(step: PreDeployStep, path: str, replacements: Mapping[str, Strings]) -> PreDeployStep:
    env = {name: replacements.get(f"{path}.env.{name}", (value,))[0] for name, value in step.env.items()}
    command, args = replacements.get(f"{path}.command", step.command), replacements.get(f"{path}.args", step.args)
    return replace(step, command=command, args=args, env=env)


def _redact_field(path: str, strings: Strings) -> Strings:
    variable = path.partition("].env.")[2] if path.startswith("preDeploy[") else ""
    return (_redact_variable(strings[0]),) if variable else _redact_strings(strings)


@lru_cache(maxsize=8_192)
def _redact_strings(arguments: Strings) -> Strings:
    return redact_command(arguments)


def _restore_strings(path: str, arguments: Strings, stored: Strings) -> Strings | None:
    """Restore the original values of redacted command arguments from the stored workload spec.

    Return None if a redacted argument matches no stored argument or several different ones. Other arguments may have
    been added or removed, so a redacted argument is identified by the argument that precedes it.
    """
    redacted = _redact_field(path, stored)
    restored = []
    for previous, argument in zip(("", *arguments), arguments, strict=False):
        candidates = {
            old
            for before, new, old in zip(("", *redacted), redacted, stored, strict=False)
            if (before, new) == (previous, argument)
        }
        if REDACTED in argument and len(candidates) != 1:
            return None
        restored.append(candidates.pop() if REDACTED in argument else argument)
    return tuple(restored)
