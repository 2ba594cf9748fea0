"""Apply a task's security restrictions just before its command is executed. This code runs in the shim's child process,
between fork and exec.

The `sandbox_settings` module builds the specification. This code runs in a bare interpreter, in the process that is
about to execute the command. Its imports therefore cost the shim no memory, but they slow down every start. The agent
compiles this file and sends the code together with each specification that needs it.

::

    mounts → limits → groups → capability bounding set → user → capabilities → no new privileges

Mounts come first because they need privileges. The user is changed late because all earlier steps need privileges too.
A step that fails raises OSError. `set_stage` is called with the name of each step before the step runs.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    # Run before this, in the same scope, where there is something for it to do.
    from cloudless.adapters.process.sandbox_syscalls import change_mounts, drop_bounding, set_capabilities

    # The shim's own.
    from cloudless.adapters.process.shim import prctl

PR_SET_KEEPCAPS = 8
PR_SET_NO_NEW_PRIVS = 38


def set_limits(limits: list[tuple[int, int, int]]) -> None:
    """Apply resource limits, given as (resource, soft, hard) tuples. -1 means unlimited."""
    if not limits:
        return
    import resource

    for number, *values in limits:
        soft, hard = (resource.RLIM_INFINITY if value == -1 else value for value in values)
        try:
            resource.setrlimit(number, (soft, hard))
        except ValueError as error:  # Python raises ValueError for EPERM and EINVAL here
            raise OSError(1, str(error)) from error


def confine(spec: dict[str, Any], working_dir: str, set_stage: Callable[[str], None]) -> None:
    """Apply the restrictions in `spec` to this process and change to `working_dir`. Raises OSError."""
    user, group, capabilities = spec["user"], spec["group"], spec["capabilities"]
    if spec["binds"] or spec["read_only_root"]:
        set_stage("mounts")
        change_mounts(spec)
    set_stage("the task's directory")
    os.chdir(working_dir)  # only after mounting, because a mount may hide the directory
    set_stage("rlimits")
    set_limits(spec["rlimits"])
    if user is not None or group is not None:
        set_stage("runAsGroup")
        os.setgroups(spec["groups"])
        for handle in (1, 2):  # otherwise the command could write to its output but not open /dev/stdout
            os.fchown(handle, -1 if user is None else user, -1)
    if group is not None:
        os.setresgid(group, group, group)
    if capabilities is not None:
        set_stage("capabilities")
        drop_bounding(set(capabilities["bounding"]))
        prctl(PR_SET_KEEPCAPS, 1)
    if user is not None:
        set_stage("runAsUser")
        os.setresuid(user, user, user)
    if capabilities is not None:
        set_stage("capabilities")
        set_capabilities(set(capabilities["held"]), ambient=os.getuid() != 0)
    if spec["no_new_privileges"]:
        set_stage("no new privileges")
        prctl(PR_SET_NO_NEW_PRIVS, 1)
