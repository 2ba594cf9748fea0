"""Which secrets and configuration files a specification names, and with which versions."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple, TypeVar

from cloudless.core.keys import Kind
from cloudless.core.model import SecretVersion, TaskSpec, WorkloadSpec

S = TypeVar("S", TaskSpec, WorkloadSpec)


class Named(NamedTuple):
    """`path` is where the manifest names it, below `spec`."""

    kind: Kind
    name: str
    version: int
    path: str


def list_named(spec: TaskSpec | WorkloadSpec) -> tuple[Named, ...]:
    """Return what the specification names, in the order of the manifest."""
    secrets = (Named(Kind.SECRET, u.name, u.version, f"secrets[{n}].name") for n, u in enumerate(spec.secrets))
    files = (Named(Kind.CONFIG, f.config, f.version, f"files[{n}].config") for n, f in enumerate(spec.files))
    return (*secrets, *(file for file in files if file.name))


def list_logins(spec: WorkloadSpec) -> tuple[Named, ...]:
    """Return the secrets that its routes name. No task gets them, and proxies always have the newest version."""
    routes = enumerate(spec.service.routes)
    return tuple(
        Named(Kind.SECRET, one.basic_auth, 0, f"ingress[{n}].basicAuth") for n, one in routes if one.basic_auth
    )


def list_versions(spec: WorkloadSpec) -> tuple[str, ...]:
    """Return which version of each its tasks get, in words: no manifest says it."""
    return tuple(dict.fromkeys(f"{one.kind.value} {one.name}: version {one.version}" for one in list_named(spec)))


def find_versions(spec: TaskSpec | WorkloadSpec, kind: Kind, name: str) -> set[int]:
    """Return which versions of one the specification names."""
    return {one.version for one in list_named(spec) if (one.kind, one.name) == (kind, name)}


def give_versions(spec: S, choose: Callable[[Kind, str, int], SecretVersion | None]) -> S:
    """Return the specification with the versions that `choose` returns by kind, name and version; None: as it is."""
    secrets, files = [], []
    for use in spec.secrets:
        chosen = choose(Kind.SECRET, use.name, use.version)
        secrets.append(replace(use, version=chosen.number, version_id=chosen.id) if chosen is not None else use)
    for file in spec.files:
        chosen = choose(Kind.CONFIG, file.config, file.version) if file.config else None
        files.append(replace(file, version=chosen.number, version_id=chosen.id) if chosen is not None else file)
    return replace(spec, secrets=tuple(secrets), files=tuple(files)) if secrets or files else spec
