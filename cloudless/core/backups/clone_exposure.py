"""Find out who could use the data of a volume that is cloned into another project."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cloudless.core.identity.authorization import has_expired
from cloudless.core.identity.credential_lifecycle import list_usable_tokens
from cloudless.core.model import Role, WorkloadSpec
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.claims import list_claims
from cloudless.core.volumes.names import parse_name

OUTBOUND_HARM = "could send real email or charge cards"
ISOLATION_REMEDY = "put all services only on networks with `internal: true`, which keeps their routes working"


def list_online_workloads(specs: Mapping[str, WorkloadSpec], volume: str) -> list[str]:
    """If one of a project's workloads mounts the volume, return all that have internet access.

    The workload that acts on the data is usually not the database that mounts it.
    """
    owner = parsed.workload if (parsed := parse_name(volume)) else ""
    if owner not in specs and not any(volume in list_claims(spec.volumes) for spec in specs.values()):
        return []
    return sorted(name for name, spec in specs.items() if _is_online(spec))


def list_new_readers(view: View, source_project: str, namespace: str, now_ms: int) -> list[str]:
    """Return the operators of `namespace`, including invited ones, who have no access to the source."""

    def is_new_reader(role: Role, namespaces: Sequence[str]) -> bool:
        return role is Role.OPERATOR and namespace in namespaces and source_project not in namespaces

    identities = (entry.record for entry in view.identities.values())
    valid = (record for record in identities if not record.revoked_at_ms and not has_expired(record, now_ms))
    names = {record.name for record in valid if is_new_reader(record.role, record.namespaces)}
    for token in list_usable_tokens(view, now_ms):
        if is_new_reader(token.role, token.namespaces):
            names.update(token.names or [f"token {token.id}"])
    return sorted(names)


def _is_online(spec: WorkloadSpec) -> bool:
    container = spec.container
    return not (container.internal_only or container.no_network or container.sidecar_of.shares_network)
