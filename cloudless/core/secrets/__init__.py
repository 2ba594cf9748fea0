"""Secrets and configuration files: which versions are kept, who names them, and how a new one reaches the tasks.

A workload names one; which version its tasks get is part of their template, though no manifest says it. So a new
version is a change like any other: it rolls out, is watched, and can be rolled back, as long as the old one is kept.

::

    a workload is created, changed, restarted    the newest version
    the same manifest is applied again           the version that the workload has
    a version is set                             all that name an older one get it, but no job that is done
    a version is set without a rollout           nobody, until one of the above
    a workload was rolled back                   it stays on its version until one is set, or it is restarted for them

Secrets are sealed before they are stored, and opened only for the agent of a task that names them. Configuration files
are in clear, and anybody who may see the namespace can read them.
"""

from cloudless.core.secrets.named import list_versions
from cloudless.core.secrets.records import (
    Held,
    add_version,
    find_secret,
    key_of,
    label_of,
    list_secrets,
    may_read,
    require_name,
    require_readable,
)
from cloudless.core.secrets.uses import (
    Uses,
    find_outdated,
    find_uses,
    give_version,
    map_users,
    relying,
    renew_secrets,
    require_kept,
    settle_secrets,
    tell_outdated,
)
from cloudless.core.value_limits import LIMITS

__all__ = [
    "LIMITS",
    "Held",
    "Uses",
    "add_version",
    "find_outdated",
    "find_secret",
    "find_uses",
    "give_version",
    "key_of",
    "label_of",
    "list_secrets",
    "list_versions",
    "map_users",
    "may_read",
    "relying",
    "renew_secrets",
    "require_kept",
    "require_name",
    "require_readable",
    "settle_secrets",
    "tell_outdated",
]
