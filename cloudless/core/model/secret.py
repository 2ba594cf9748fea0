"""Secrets and configuration files, the references that deliver them to tasks, and logins for private registries."""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.core.model.unknown_fields import Evolving, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretVersion(Evolving):
    """One version of a secret or a configuration file.

    A secret is encrypted with the cluster key named `sealed_with`. A configuration file is stored in plaintext, and its
    `sealed_with` is empty.

    `id` is unique across all values. `number` can be reused after a deletion or a restore of the cluster state, while
    an agent still has the earlier value with that number.

    `restorable_from` is set if `compose up` stored this version of a secret. It is the oldest version that a project
    rollback may restore, which is the last version that was set in another way. A `pending` version awaits its release,
    and is never the last version.
    """

    number: int
    sealed: bytes = field(repr=False)
    sealed_with: str
    created_at_ms: int = 0
    created_by: str = ""
    id: str = ""
    restorable_from: int = 0
    pending: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretRecord(Record):
    """A secret and its retained versions. There is always at least one version.

    The last version is the newest. A project rollback moves the restored version to the end.
    """

    namespace: str
    name: str
    versions: tuple[SecretVersion, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigRecord(SecretRecord):
    """A configuration file, which is stored like a secret but in plaintext."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretUse(Evolving):
    """A task's reference to a secret.

    The task receives the secret in the environment variable `env`, or as `file` in its secrets directory. `path` is the
    location of the file in a container. If `driver_option` is set, in the form VOLUME.OPTION, the secret is passed to
    the volume driver instead of the task.

    `version` and `version_id` cannot be set in a manifest (see `core.secrets`).

    `mode`, `uid` and `gid` set the permissions and owner of the file. `uid` and `gid` are numbers or names.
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


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigFile(Evolving):
    """A configuration file that is provided to a task.

    In a container, `path` is the absolute path of the file. For a process, it is the file's name in the task's files
    directory.

    The file contains either the inline `content` or the stored configuration file named `config`. `version` and
    `version_id` cannot be set in a manifest (see `core.secrets`).

    `mode`, `uid` and `gid` set the permissions and owner of the file. `uid` and `gid` are numbers or names.
    """

    path: str
    content: str = ""
    config: str = ""
    version: int = 0
    version_id: str = ""
    mode: int | None = None
    uid: str = ""
    gid: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryLogin(Record):
    """The registry credentials for the workloads in `namespace`.

    If `namespace` is empty, the login applies to all namespaces that do not have their own login. If `helper` is set,
    the node gets the user name and password from its local `docker-credential-HELPER` program.
    """

    namespace: str
    registry: str
    username: str = ""
    helper: str = ""
    password: SecretVersion
