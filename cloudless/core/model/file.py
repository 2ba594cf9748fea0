"""Files that a manifest gives to its tasks."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.evolving import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigFile(Evolving):
    """A container finds it at the absolute `path`, a process under that name in the directory of its files.

    It has the `content`, or what is stored as the configuration file `config`. `version`, and its id, are not for
    manifests to say: see `core.secrets`.

    `mode`, `uid` and `gid` set the permissions and owner of the file; `uid` and `gid` are numbers or names.
    """

    path: str
    content: str = ""
    config: str = ""
    version: int = 0
    version_id: str = ""
    mode: int | None = None
    uid: str = ""
    gid: str = ""
