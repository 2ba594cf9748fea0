"""Passwords in a specification: hidden from who may only look, and not lost when what was shown comes back.

They stand in `env`, in commands and arguments, in probes, files, labels and annotations. The rules are in
`credentials`. A manifest that was read with hidden values and is applied again means those that are stored.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import TypeVar

from cloudless.core.manifest.credentials import redact_command, redact_variable
from cloudless.core.manifest.hidden_headers import STANDS_FOR_NONE, hide_headers, restore_headers
from cloudless.core.model import Probe, RevisionRecord, TaskDesired, TaskSpec, WorkloadRecord, WorkloadSpec
from cloudless.core.redaction import MARK
from cloudless.errors import InvalidSpec, Problem

R = TypeVar("R")
S = TypeVar("S", WorkloadSpec, TaskSpec)
Words = tuple[str, ...]


def hide_env(record: R) -> R:
    """Return a record of a workload, a revision or a task without its passwords; any other as it is."""
    match record:
        case WorkloadRecord() | RevisionRecord() | TaskDesired():
            hidden = hide_spec(record.spec)  # type: ignore[type-var]
            if hidden is not record.spec:
                record = replace(record, spec=hidden)  # type: ignore[type-var,arg-type]
    if isinstance(record, WorkloadRecord) and (notes := hide_values(record.annotations)) != record.annotations:
        return replace(record, annotations=notes)
    return record


def restore_annotations(annotations: Mapping[str, str], held: Mapping[str, str]) -> dict[str, str]:
    """Return annotations with the stored values where they have what was shown in their place. Raises InvalidSpec."""
    shown = hide_values(held)
    marked = [name for name, value in annotations.items() if MARK in value]
    strange = [name for name in marked if shown.get(name) != annotations[name]]
    if strange:
        raise InvalidSpec([Problem(f"metadata.annotations.{name}", STANDS_FOR_NONE) for name in strange])
    return {name: held[name] if name in marked else value for name, value in annotations.items()}


def restore_env(spec: WorkloadSpec, held: WorkloadSpec | None) -> WorkloadSpec:
    """Return a specification with the stored values where it has what was shown in their place.

    Raises InvalidSpec for a hidden value that stands for none: it would become the password.
    """
    spec = restore_headers(spec, held)
    marked = [name for name, value in spec.env.items() if MARK in value]
    words = {path: found for path, found in _list_words(spec) if any(MARK in word for word in found)}
    if not marked and not words:
        return spec
    stored = held.env if held is not None else {}
    shown = hide_values(stored)
    strange = [f"env.{name}" for name in marked if shown.get(name, stored.get(name)) != spec.env[name]]
    known = dict(_list_words(held)) if held is not None else {}
    restored = {path: _restore_words(found, known.get(path, ())) for path, found in words.items()}
    strange += [path for path, found in restored.items() if found is None]
    if strange:
        raise InvalidSpec([Problem(f"spec.{path}", STANDS_FOR_NONE) for path in strange])
    env = {name: stored[name] if name in marked else value for name, value in spec.env.items()}
    return _with_words(replace(spec, env=env), {path: found for path, found in restored.items() if found is not None})


def hide_spec(spec: S) -> S:
    """Return the specification without passwords: the same object if it has none."""
    if isinstance(spec, WorkloadSpec):
        spec = hide_headers(spec)
    env = hide_values(spec.env)
    words = {path: hidden for path, found in _list_words(spec) if (hidden := _hide_words(found)) != found}
    if env != spec.env:
        spec = replace(spec, env=env)
    return _with_words(spec, words) if words else spec


def hide_values(env: Mapping[str, str]) -> dict[str, str]:
    """Return variables or annotations without passwords."""
    return {name: _hide_value(name, value) for name, value in env.items()}


@lru_cache(maxsize=8_192)  # lists tell the same values again and again
def _hide_value(name: str, value: str) -> str:
    return redact_variable(name, value)


# --- commands, arguments, what probes ask, files ---


def _list_words(spec: WorkloadSpec | TaskSpec) -> Iterator[tuple[str, Words]]:
    """Yield the manifest path and the words of everything that may name a password."""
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


def _with_words(spec: S, words: Mapping[str, Words]) -> S:
    """Return the specification with other words at these paths."""

    def change(name: str, probe: Probe | None) -> Probe | None:
        if probe is None:
            return None
        (path,) = words.get(f"{name}.http.path", (probe.path,))
        return replace(probe, command=words.get(f"{name}.exec.command", probe.command), path=path)

    files = [
        replace(file, content=words.get(f"files[{index}].content", (file.content,))[0])
        for index, file in enumerate(spec.files)
    ]
    labels = {
        name: words.get(f"containerLabels.{name}", (f"{name}={value}",))[0].removeprefix(f"{name}=")
        for name, value in spec.container.labels.items()
    }
    return replace(
        spec,
        files=tuple(files),
        container=replace(spec.container, labels=labels),
        command=words.get("command", spec.command),
        args=words.get("args", spec.args),
        liveness_probe=change("livenessProbe", spec.liveness_probe),
        readiness_probe=change("readinessProbe", spec.readiness_probe),
    )


@lru_cache(maxsize=8_192)
def _hide_words(words: Words) -> Words:
    return redact_command(words)


def _restore_words(words: Words, stored: Words) -> Words | None:
    """Return the words with stored ones for those that were shown hidden; None if one stands for none, or for several.

    Others may have been added or taken out meanwhile, so a hidden one is known by the word before it.
    """
    shown = _hide_words(stored)
    found = []
    for name, word in zip(("", *words), words, strict=False):
        meant = {
            old for before, new, old in zip(("", *shown), shown, stored, strict=False) if (before, new) == (name, word)
        }
        if MARK in word and len(meant) != 1:
            return None
        found.append(meant.pop() if MARK in word else word)
    return tuple(found)
