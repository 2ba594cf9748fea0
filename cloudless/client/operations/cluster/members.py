"""Change the membership of the cluster: add, promote, remove and replace coordinators and their etcd members."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.client.connection import ConnectionSettings
from cloudless.client.operations.cluster.settings import get_autopilot
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.polling import wait_for
from cloudless.client.transport.rpc_catalog import (
    LEAVE_CLUSTER,
    LIST_MEMBERS,
    PROMOTE_MEMBER,
    REMOVE_MEMBER,
    REPLACE_MEMBER,
    UPDATE_MEMBER,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import CloudlessError, CommitUncertain, NotFound, Unavailable
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions

# These timeouts exceed the time that coordinators wait for newly connected members and for a leadership transfer.
REMOVE_TIMEOUT_S = 15.0
LEAVE_TIMEOUT_S = 25.0

_STEP_MESSAGES = {
    "await-newcomer": "coordinator {new} has not requested to join yet",
    "remove-dead": "coordinator {dead} is being removed; coordinator {new} is ready to join",
    "add-learner": "coordinator {dead} was removed; coordinator {new} is being added as a learner",
    "await-catch-up": "coordinator {dead} was removed; coordinator {new} is a learner and is catching up",
    "done": "{new} is a voter",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class LeavePlan:
    """A running coordinator that can leave the cluster, with the API addresses of all running coordinators."""

    coordinator_id: str
    address: str
    other_addresses: tuple[str, ...]

    def connect_to_others(self, settings: ConnectionSettings) -> Client:
        """Create a client for the coordinators that stay. The caller must close the client."""
        return Client(self.other_addresses or settings.addresses(), settings.timeout_s, settings.credentials())


def list_members(client: Client, *, timeout_s: float | None = None) -> pb.ListMembersResponse:
    """Return the etcd members, and the coordinators that are waiting to join."""
    return client.call(LIST_MEMBERS, pb.ListMembersRequest(), timeout_s=timeout_s)


def list_remaining_voters(client: Client, removed_id: str) -> list[str]:
    """Return the names of the voters other than a removed member, or an empty list if the members cannot be listed."""
    try:
        members = list_members(client).members
    except CloudlessError:
        return []
    voters = [(member.name, f"{member.id:x}") for member in members if not member.learner]
    return [name or id for name, id in voters if removed_id not in (name, id)]


def wait_for_voter(client: Client, node_id: str, timeout_s: float) -> None:
    """Wait until a new coordinator has joined the cluster and is a voter."""

    def poll() -> tuple[bool, None, str]:
        response = list_members(client)
        members = {m.name: m for m in response.members}
        member, waiting = members.get(node_id), {j.record.id: j.note for j in response.joiners}
        if member is None and node_id in waiting:
            return False, None, f"{node_id} {waiting[node_id] or 'is in the queue'}"
        if member is None:
            member_names = ", ".join(sorted(filter(None, members)))
            return False, None, f"coordinator {node_id} has not requested to join (members: {member_names})"
        if not member.started or member.learner:
            state = (
                "the coordinator is an etcd learner and is catching up with the etcd leader"
                if member.started
                else "the coordinator's etcd member was added but has not started yet"
            )
            return False, None, f"{node_id}: {member.note or state}"
        return True, None, ""

    wait_for(poll, timeout_s, f"a voter: {node_id}")


def promote_member(client: Client, coordinator_id: str) -> int:
    """Promote a learner to voter, and return the new number of voters."""
    return client.call(PROMOTE_MEMBER, pb.PromoteMemberRequest(coordinator_id=coordinator_id)).voters


def update_member(client: Client, coordinator_id: str, raft_address: str, *, request_id: str = "") -> None:
    """Change the Raft address of a coordinator's etcd member."""
    options = WriteOptions(request_id=request_id)
    request = pb.UpdateMemberRequest(options=options, coordinator_id=coordinator_id, raft_address=raft_address)
    client.call(UPDATE_MEMBER, request)


def plan_leave(client: Client, name_or_id: str) -> LeavePlan:
    """Find a running coordinator by its name or hexadecimal member ID. Raises NotFound."""
    records = [coordinator.record for coordinator in get_status(client).coordinators]
    addresses = {record.id: record.api_address for record in records}
    names = {f"{record.member_id:x}": record.id for record in records if record.member_id}
    coordinator_id = name_or_id if name_or_id in addresses else names.get(name_or_id, name_or_id)
    if coordinator_id not in addresses:
        raise _explain_missing_voter(client, coordinator_id)
    others = tuple(address for id, address in addresses.items() if id != coordinator_id and address)
    return LeavePlan(coordinator_id=coordinator_id, address=addresses[coordinator_id], other_addresses=others)


def leave_cluster(settings: ConnectionSettings, plan: LeavePlan, *, force: bool = False) -> None:
    """Make a running coordinator transfer leadership, remove its etcd member and stop."""
    request = pb.LeaveClusterRequest(coordinator_id=plan.coordinator_id, force=force)
    try:
        with Client((plan.address,), settings.timeout_s, settings.credentials()) as client:
            client.call(LEAVE_CLUSTER, request, timeout_s=max(LEAVE_TIMEOUT_S, settings.timeout_s))
    except (Unavailable, CommitUncertain) as error:  # The member may have been removed even without a response.
        with plan.connect_to_others(settings) as client:
            try:
                remains = _is_member(client, plan.coordinator_id, client.timeout_s)
            except CloudlessError:  # A failed check must not hide the uncertain outcome.
                raise error from None
        if remains:
            if isinstance(error, Unavailable):
                error.hint = (
                    f"try again, or run `cloudless cluster remove {plan.coordinator_id}` if the coordinator is "
                    "no longer running"
                )
            raise


def remove_member(client: Client, name_or_id: str, *, force: bool = False, request_id: str = "") -> None:
    """Remove an etcd member by its name or hexadecimal ID. Raises NotFound if the member does not exist.

    `force` skips the health check of the remaining coordinators.
    """
    request = pb.RemoveMemberRequest(
        options=WriteOptions(request_id=request_id), coordinator_id=name_or_id, force=force
    )
    timeout_s = max(REMOVE_TIMEOUT_S, client.timeout_s)
    was_member = _is_member(client, name_or_id, timeout_s)
    try:
        client.call(REMOVE_MEMBER, request, timeout_s=timeout_s)
    except NotFound:  # Also raised on a retry if an earlier attempt succeeded but its response was lost.
        if not was_member:
            raise


def replace_member(
    client: Client, dead_id: str, new_id: str = "", *, cancel: bool = False, request_id: str = ""
) -> pb.ReplaceMemberResponse:
    """Start or cancel the replacement of a dead coordinator. An empty `new_id` selects the next coordinator to join."""
    request = pb.ReplaceMemberRequest(
        options=WriteOptions(request_id=request_id), coordinator_id=dead_id, new_coordinator_id=new_id, cancel=cancel
    )
    return client.call(REPLACE_MEMBER, request)


def wait_for_replacement(client: Client, dead_id: str, new_id: str, timeout_s: float) -> None:
    """Wait until the replacement of a dead coordinator has finished or was canceled."""

    def poll() -> tuple[bool, None, str]:
        response = get_autopilot(client)
        replacement = next((r for r in response.replacements if r.record.id == dead_id), None)
        if replacement is None:
            return True, None, ""
        progress = _STEP_MESSAGES.get(replacement.step, replacement.step).format(
            dead=dead_id, new=new_id or "a new coordinator"
        )
        blockers = [
            wait.reason
            for wait in response.status.waits
            if wait.subject == dead_id and ReasonCode.MEMBER_REMOVAL_BLOCKED.matches(wait.reason_code)
        ]
        return False, None, "; ".join([progress, *blockers])

    wait_for(poll, timeout_s, f"replaced: {dead_id}")


def _explain_missing_voter(client: Client, coordinator_id: str) -> NotFound:
    if _is_member(client, coordinator_id, client.timeout_s):
        return NotFound(
            f"coordinator {coordinator_id} cannot leave the cluster gracefully: it is not running or is not a voting "
            "member",
            hint=f"run `cloudless cluster remove {coordinator_id}`",
        )
    return NotFound(
        f"the cluster has no member named {coordinator_id}", hint="run `cloudless cluster members` to list the members"
    )


def _is_member(client: Client, name_or_id: str, timeout_s: float) -> bool:
    """Return whether an etcd member has the given name or hexadecimal ID."""
    members = list_members(client, timeout_s=timeout_s).members
    return any(name_or_id in (member.name, f"{member.id:x}") for member in members)
