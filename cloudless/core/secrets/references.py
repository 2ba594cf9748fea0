"""List and update the secret and config references in a workload spec."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple, TypeVar

from cloudless.core.keys import Kind
from cloudless.core.model import SecretVersion, TaskSpec, WorkloadSpec

S = TypeVar("S", TaskSpec, WorkloadSpec)


class SecretReference(NamedTuple):
    """A reference from a spec to a version of a secret or config.

    `path` is the location of the reference in the manifest, relative to `spec`.
    """

    kind: Kind
    name: str
    version: int
    path: str


def list_references(spec: TaskSpec | WorkloadSpec) -> tuple[SecretReference, ...]:
    """Return the secret and config references in a workload spec, in manifest order."""
    secrets = (
        SecretReference(Kind.SECRET, u.name, u.version, f"secrets[{n}].name") for n, u in enumerate(spec.secrets)
    )
    files = (SecretReference(Kind.CONFIG, f.config, f.version, f"files[{n}].config") for n, f in enumerate(spec.files))
    return (*secrets, *(file for file in files if file.name))


def list_route_references(spec: WorkloadSpec) -> tuple[SecretReference, ...]:
    """Return references to the secrets with the logins of a workload's routes, and to the configs with their pages.

    Tasks do not receive these values, and proxies always use the newest version.
    """
    references = []
    for index, route in enumerate(spec.service.routes):
        references.append(SecretReference(Kind.SECRET, route.basic_auth, 0, f"ingress[{index}].basicAuth"))
        references.append(SecretReference(Kind.CONFIG, route.error_page, 0, f"ingress[{index}].errorPage"))
    return tuple(reference for reference in references if reference.name)


def list_versions(spec: WorkloadSpec) -> tuple[str, ...]:
    """Describe the secret and config versions that a workload uses. The manifest does not show these versions."""
    return tuple(
        dict.fromkeys(
            f"{reference.kind.value} {reference.name}: version {reference.version}"
            for reference in list_references(spec)
        )
    )


def find_versions(spec: TaskSpec | WorkloadSpec, kind: Kind, name: str) -> set[int]:
    """Return the versions of a secret or config that a workload spec references."""
    return {
        reference.version for reference in list_references(spec) if (reference.kind, reference.name) == (kind, name)
    }


def replace_versions(spec: S, choose: Callable[[Kind, str, int], SecretVersion | None]) -> S:
    """Return a copy of a workload spec in which each secret and config reference is pinned to a newly selected version.
    The callback `choose` selects each version.

    `choose` receives the kind, the name and the current version. If it returns None, the reference is unchanged.
    """
    secrets, files = [], []
    for use in spec.secrets:
        chosen = choose(Kind.SECRET, use.name, use.version)
        secrets.append(replace(use, version=chosen.number, version_id=chosen.id) if chosen is not None else use)
    for file in spec.files:
        chosen = choose(Kind.CONFIG, file.config, file.version) if file.config else None
        files.append(replace(file, version=chosen.number, version_id=chosen.id) if chosen is not None else file)
    return replace(spec, secrets=tuple(secrets), files=tuple(files)) if secrets or files else spec
