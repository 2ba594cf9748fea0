"""Detect a changed database password, in the variables of a database or of its clients.

A database reads its password variable only when it initializes its data, so the change locks out the application.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.project import ProjectInputs
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.model import WorkloadSpec
from cloudless.core.redaction import REDACTED

_DATABASE_WORDS = frozenset(
    "amqp amqps cassandra clickhouse couchdb database datasource db elastic elasticsearch influxdb mariadb mongo "
    "mongodb mssql mysql mysql2 neo4j opensearch oracle pg postgis postgres postgresql rabbitmq redis rediss "
    "valkey".split()
)
_SWITCH_WORDS = frozenset(("empty", "onetime", "random"))
_PASSWORD_SUFFIX = re.compile(r"(?:password|passwd|(?<!by)pass|pwd|(?<=neo4j_)auth)$")
_URL = re.compile(r"(?P<scheme>[a-z0-9]++)(?:\+\w++)?://[^:/]*+:(?P<password>[^?]*)@")


def find_changed_passwords(
    inputs: ProjectInputs, manifests: Mapping[str, Manifest], deployed: Mapping[str, WorkloadSpec]
) -> Iterator[Risk]:
    """A password that a missing variable erases is omitted, because `find_empty_values` names the actual cause."""
    erased = {empty.path for empty in inputs.empty_variables}
    changed = []
    for service in sorted(manifests.keys() & deployed.keys()):
        for name, value in sorted(deployed[service].env.items()):
            old = _find_password(name, value)
            if not old or old == REDACTED:
                continue
            new = _read_new_password(name, old, manifests[service])
            is_erased = not new and ("services", service, "environment", name) in erased
            if new not in (None, old, REDACTED) and not is_erased:
                changed.append(f"{name} of service {service}")
    if changed:
        yield Risk(
            RiskKind.PASSWORD,
            f"the database password in {', '.join(changed)} would be changed or removed",
            "use the env file of this deployment, or continue only if the database already has your password (for "
            "example after ALTER USER), because a database with data ignores the variable",
        )


def list_replaced_passwords(old: Mapping[str, str], new: Mapping[str, str], words: Collection[str]) -> list[str]:
    """Return the variables that now have another password, and whose name or URL has one of the `words`."""
    names = []
    for name in sorted(old.keys() & new.keys()):
        url = _URL.match(new[name])
        subjects = {url["scheme"]} if url else _split_name(name)[0]
        passwords = _find_password(name, old[name]), _find_password(name, new[name])
        if all(passwords) and passwords[0] != passwords[1] and not subjects.isdisjoint(words):
            names.append(name)
    return names


def _read_new_password(name: str, old: str, manifest: Manifest) -> str | None:
    """Return "" if the password is removed, and None if it may have moved to a secret or another variable."""
    env = manifest["spec"].get("env") or {}
    if name in env:
        return _find_password(name, str(env[name]))
    secrets = manifest["spec"].get("secrets") or ()
    is_secret = f"{name}_FILE" in env or any(isinstance(item, dict) and item.get("env") == name for item in secrets)
    is_renamed = any(_find_password(other, str(value)) == old for other, value in env.items())
    return None if is_secret or is_renamed else ""


def _find_password(name: str, value: str) -> str | None:
    """Return the database password that a variable contains, or None if the variable has another purpose."""
    url = _URL.match(value)
    if url and url["scheme"] in _DATABASE_WORDS:
        return url["password"]
    words, has_suffix = _split_name(name)
    return value if has_suffix and words & _DATABASE_WORDS and not words & _SWITCH_WORDS else None


def _split_name(name: str) -> tuple[set[str], bool]:
    """Return the other words of a variable's name, and whether it ends like the name of a password."""
    prefix, count = _PASSWORD_SUFFIX.subn("", name.lower())
    return set(re.split(r"[_.]", prefix)), bool(count)
