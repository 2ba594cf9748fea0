"""Detect a changed database password, in the variables of a database or of its clients.

A database reads its password variable only when it initializes its data, so the change locks out the application.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.project import ProjectInputs
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.model import WorkloadSpec
from cloudless.core.redaction import REDACTED

_DATABASE_WORDS = frozenset(
    "amqp amqps cassandra clickhouse couchdb database datasource db elastic elasticsearch influxdb mariadb mongo "
    "mongodb mssql mysql neo4j opensearch oracle pg postgis postgres postgresql rabbitmq redis rediss valkey".split()
)
_PASSWORD_SUFFIX = re.compile(r"(?:password|passwd|pass|pwd|(?<=neo4j_)auth)$")
_URL = re.compile(r"(?P<scheme>[a-z0-9]++)(?:\+\w++)?://[^:/]*+:(?P<password>[^/]*)@")


def find_changed_passwords(
    inputs: ProjectInputs, manifests: Mapping[str, Manifest], deployed: Mapping[str, WorkloadSpec]
) -> Iterator[Risk]:
    """A password that a missing variable erases is omitted, because `find_empty_values` names the actual cause."""
    erased = {empty.path for empty in inputs.empty_variables}
    changed = []
    for service in sorted(manifests.keys() & deployed.keys()):
        for name, value in (manifests[service]["spec"].get("env") or {}).items():
            old = _find_password(name, deployed[service].env.get(name, ""))
            new = _find_password(name, str(value))
            is_erased = not new and ("services", service, "environment", name) in erased
            if old and new not in (None, old) and REDACTED not in (old, new) and not is_erased:
                changed.append(f"{name} of service {service}")
    if changed:
        yield Risk(
            RiskKind.PASSWORD,
            f"the database password in {', '.join(changed)} differs from the deployed one",
            "use the env file of this deployment; for a new password, first change it inside the database (for "
            "example with ALTER USER), because a database with data ignores the variable",
        )


def _find_password(name: str, value: str) -> str | None:
    """Return the database password that a variable contains, or None if the variable has another purpose."""
    url = _URL.match(value)
    if url and url["scheme"] in _DATABASE_WORDS:
        return url["password"]
    prefix, has_suffix = _PASSWORD_SUFFIX.subn("", name.lower())
    return value if has_suffix and _DATABASE_WORDS.intersection(re.split(r"[_.]", prefix)) else None
