"""Secrets: values that tasks get by name, and that nobody else is shown."""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.core.model.evolving import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretVersion(Evolving):
    """One value of a secret, sealed with the cluster key called `sealed_with`; of a configuration file in clear ("").

    No other value ever has its `id`. Its number may come again, after a deletion or a restore of the state, when an
    agent still keeps what had it before.
    """

    number: int
    sealed: bytes = field(repr=False)
    sealed_with: str
    created_at_ms: int = 0
    created_by: str = ""
    id: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretRecord(Evolving):
    """A secret with the versions that are kept, newest last. There is always one."""

    namespace: str
    name: str
    versions: tuple[SecretVersion, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigRecord(SecretRecord):
    """A configuration file, kept in the same way, but in clear."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretUse(Evolving):
    """A secret that a task gets: as the variable `env`, or as `file` in the directory of the task's secrets.

    `driver_option`: its volume gets it, VOLUME.OPTION, and the task does not. `path`: where a container finds it.

    `version`, and its id, are not for manifests to say: see `core.secrets`.

    `mode`, `uid` and `gid` set the permissions and owner of the file; `uid` and `gid` are numbers or names.
    """

    name: str
    version: int = 0
    file: str = ""
    env: str = ""
    version_id: str = ""
    driver_option: str = ""
    path: str = ""
    mode: int | None = None
    uid: str = ""
    gid: str = ""
