"""Define the table and JSON output for secrets, configs and registry logins."""

from __future__ import annotations

from cloudless.cli.options.durations import format_age
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import now_ms, qualified
from cloudless.cli.output.serialization import to_plain
from cloudless.rpc.v1.secret_pb2 import Config, RegistryLoginInfo, Secret, SetConfigResponse, SetSecretResponse


def _format_users(secret: Secret | Config) -> str:
    """Format the list of workloads that use a secret or config.

    If a workload uses an outdated version, the version number is included.
    """
    names = (
        user.workload if user.version == secret.version else f"{user.workload} (version {user.version})"
        for user in secret.used_by
    )
    return ", ".join(names) or "-"


def describe_set(response: SetSecretResponse | SetConfigResponse, namespace: str) -> str:
    """Return the status message to print after a secret or config is saved."""
    outcome = f"set (version {response.version})" if response.created else f"unchanged (version {response.version})"
    if response.workloads:
        return f"{outcome}; rolling out: {', '.join(response.workloads)}"
    commands = (f"`cloudless workload restart {qualified(namespace, name)} --new-values`" for name in response.outdated)
    return outcome + (f"; to roll out this version, run {', '.join(commands)}" if response.outdated else "")


SECRETS: Listing[Secret] = Listing(
    kind="secret",
    name=lambda s: qualified(s.namespace, s.name),
    plain=to_plain,
    columns=[
        Column("NAMESPACE", lambda s: s.namespace),
        Column("NAME", lambda s: s.name),
        Column("VERSION", lambda s: str(s.version)),
        Column("SET", lambda s: format_age(s.updated_at_ms, now_ms())),
        Column("USED BY", _format_users),
        Column("SET BY", lambda s: s.updated_by or "-", wide=True),
        Column("REVISION", lambda s: str(s.revision), wide=True),
    ],
)

CONFIGS: Listing[Config] = Listing(
    kind="config",
    name=lambda c: qualified(c.namespace, c.name),
    plain=to_plain,
    columns=[
        Column("NAMESPACE", lambda c: c.namespace),
        Column("NAME", lambda c: c.name),
        Column("VERSION", lambda c: str(c.version)),
        Column("BYTES", lambda c: str(c.size_bytes)),
        Column("SET", lambda c: format_age(c.updated_at_ms, now_ms())),
        Column("USED BY", _format_users),
        Column("SET BY", lambda c: c.updated_by or "-", wide=True),
        Column("REVISION", lambda c: str(c.revision), wide=True),
    ],
)


LOGINS: Listing[RegistryLoginInfo] = Listing(
    kind="registry",
    name=lambda login: login.registry,
    plain=to_plain,
    columns=[
        Column("REGISTRY", lambda login: login.registry),
        Column("NAMESPACE", lambda login: login.namespace or "(all)"),
        Column("LOGIN", lambda login: login.username or f"docker-credential-{login.helper}"),
        Column("SET", lambda login: format_age(login.updated_at_ms, now_ms())),
        Column("SET BY", lambda login: login.updated_by or "-", wide=True),
        Column("REVISION", lambda login: str(login.revision), wide=True),
    ],
)
