"""Security settings that determine a task's user, privileges and process limits."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Evolving

CAPABILITIES = (
    *"ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE".split(),
    *"DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE".split(),
    *"MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID".split(),
    *"SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO".split(),
    *"SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM".split(),
)
"""The Linux capability names from capabilities(7), without the `CAP_` prefix. ALL selects every capability."""

RLIMIT_UNLIMITED = -1

RLIMIT_NAMES = tuple(
    "as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack".split()
)
"""The names of the per-process resource limits from setrlimit(2), such as `nofile` for RLIMIT_NOFILE.

Values use the same units as setrlimit(2).
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rlimit(Evolving):
    """The soft and hard values of one resource limit in `RLIMIT_NAMES`.

    The soft limit is enforced, and the task can raise it up to the hard limit. RLIMIT_UNLIMITED means no limit.
    """

    name: str
    soft: int
    hard: int


@dataclass(frozen=True, slots=True, kw_only=True)
class SecurityContext(Evolving):
    """The user, privileges and restrictions with which a task runs.

    `run_as_user` and `run_as_group` are numeric IDs. If they are None, the default of the executor or the image
    applies, unless `run_as_user_name` is set. That name refers to a user in the image or, for a process, on the node.

    If no user is specified, `run_as_non_root` gives a process its own unprivileged user and rejects a container whose
    image runs as root. A stored spec may have None, which is treated as False: the task runs as the
    agent's user or the image's user.

    Capabilities (see `CAPABILITIES`) are dropped first and then added. `private_tmp` gives the task its own /tmp.
    `rlimits` is sorted by name. `privileged` gives a container full root access to its node.

    `run_as_group_name`, `supplemental_groups` (names or numbers) and Docker's security `options` apply only to
    containers.
    """

    run_as_user: int | None = None
    run_as_group: int | None = None
    read_only_root: bool = False
    add_capabilities: tuple[str, ...] = ()
    drop_capabilities: tuple[str, ...] = ()
    private_tmp: bool = False
    rlimits: tuple[Rlimit, ...] = ()
    run_as_non_root: bool | None = None
    privileged: bool = False
    run_as_user_name: str = ""
    run_as_group_name: str = ""
    supplemental_groups: tuple[str, ...] = ()
    options: tuple[str, ...] = ()

    @property
    def names_user(self) -> bool:
        """Return whether the security context specifies a user."""
        return self.run_as_user is not None or bool(self.run_as_user_name)
