"""Switch the maintenance page of a project or a workload, and wait until the proxies have applied the change."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_network

from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import GET_MAINTENANCE, SET_MAINTENANCE
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.maintenance_targets import describe_target, format_off_command
from cloudless.errors import CloudlessError, Conflict, FieldViolation, InvalidSpec
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.network_pb2 import (
    GetMaintenanceRequest,
    MaintenanceResponse,
    MaintenanceSite,
    SetMaintenanceRequest,
)

APPLY_TIMEOUT_S = 60.0
"""A proxy can postpone its reload for 30 seconds while it holds requests."""


def start_maintenance(
    client: Client,
    namespace: str,
    workload: str = "",
    *,
    message: str | None = None,
    allow_from: Sequence[str] | None = None,
    timeout_s: float = APPLY_TIMEOUT_S,
    request_id: str = "",
) -> MaintenanceSite:
    """An empty `workload` selects the whole namespace. A setting that is None keeps its current value.

    Raises WaitTimeout with the proxies that are still pending.
    """
    earlier = _list_sites(client, namespace)
    stored = next((site for site in earlier if site.settings.workload == workload), MaintenanceSite()).settings
    message = stored.message if message is None else message
    allow_from = stored.allow_from if allow_from is None else allow_from
    request = _build_request(namespace, workload, request_id)
    try:
        request.MergeFrom(SetMaintenanceRequest(enabled=True, message=message, allow_from=allow_from))
    except UnicodeError as error:
        raise InvalidSpec([FieldViolation("", "the message and the addresses must be valid UTF-8")]) from error
    switched = client.call(SET_MAINTENANCE, request)
    _warn_about_dropped_addresses(earlier, switched.sites, workload)
    response = _wait_for_proxies(client, request, switched.header.revision, timeout_s)
    site = next((site for site in response.sites if site.settings.workload in ("", workload)), None)
    if site is None:
        raise Conflict(
            f"the maintenance of {describe_target(namespace, workload)} was ended in the meantime",
            hint="run `cloudless events` to see who switched it off",
        )
    if site.direct_ports:
        warn(f"these ports bypass the proxy and stay open: {', '.join(site.direct_ports)}")
    return site


def end_maintenance(
    client: Client, namespace: str, workload: str = "", *, timeout_s: float = APPLY_TIMEOUT_S, request_id: str = ""
) -> None:
    """Raises WaitTimeout with the proxies that are still pending."""
    request = _build_request(namespace, workload, request_id)
    revision = client.call(SET_MAINTENANCE, request).header.revision
    response = _wait_for_proxies(client, request, revision, timeout_s)
    if any(not workload or site.settings.workload in ("", workload) for site in response.sites):
        raise Conflict(
            f"the maintenance of {describe_target(namespace, workload)} was started again in the meantime",
            hint="run `cloudless events` to see who switched it on",
        )


def warn_about_maintenance(client: Client, namespace: str) -> None:
    """Warn after a successful change that visitors do not see its result."""
    for site in _list_sites(client, namespace):
        target = describe_target(namespace, site.settings.workload)
        command = format_off_command(namespace, site.settings.workload)
        if site.urls:
            effect = f"visitors of {', '.join(site.urls)} still see the maintenance page"
        else:
            effect = "visitors will see the maintenance page again if you deploy its routes within a day"
        warn(f"{target} is in maintenance, so {effect}; to end that, run `{command}`")


def _list_sites(client: Client, namespace: str) -> Sequence[MaintenanceSite]:
    try:
        return list(client.call(GET_MAINTENANCE, GetMaintenanceRequest(namespace=namespace)).sites)
    except CloudlessError:  # The result is needed only for warnings.
        return ()


def _warn_about_dropped_addresses(
    earlier: Sequence[MaintenanceSite], current: Sequence[MaintenanceSite], workload: str
) -> None:
    kept = _list_allowed(current, workload)
    dropped = [cidr for cidr in _list_allowed(earlier, workload) if not any(_contains(other, cidr) for other in kept)]
    if dropped:
        options = " ".join(f"--allow-from {cidr}" for cidr in dropped)
        advice = f"to restore access, repeat the command with `{options}`"
        warn(f"the site is no longer open to {', '.join(dropped)}; {advice}")


def _list_allowed(sites: Sequence[MaintenanceSite], workload: str) -> list[str]:
    selected = (site.settings for site in sites if workload in ("", site.settings.workload))
    return list(dict.fromkeys(cidr for settings in selected for cidr in settings.allow_from))


def _contains(outer: str, inner: str) -> bool:
    network, subnet = ip_network(outer), ip_network(inner)
    return subnet.network_address in network and subnet.broadcast_address in network


def _build_request(namespace: str, workload: str, request_id: str) -> SetMaintenanceRequest:
    return SetMaintenanceRequest(options=WriteOptions(request_id=request_id), namespace=namespace, workload=workload)


def _wait_for_proxies(
    client: Client, request: SetMaintenanceRequest, revision: int, timeout_s: float
) -> MaintenanceResponse:
    query = GetMaintenanceRequest(read=ReadOptions(min_revision=revision), namespace=request.namespace)

    def poll() -> tuple[bool, MaintenanceResponse, str]:
        response = client.call(GET_MAINTENANCE, query)
        return not response.pending_proxies, response, _describe_pending(response)

    subject = f"the maintenance page of {describe_target(request.namespace, request.workload)}"
    response = wait_for(poll, timeout_s, f"switched {'on' if request.enabled else 'off'}: {subject}")
    names = ", ".join(response.unavailable_proxies)
    if len(response.unavailable_proxies) > 1:
        warn(f"the proxies on {names} are offline or not running, and apply the change when they return")
    elif names:
        warn(f"the proxy on {names} is offline or not running, and applies the change when it returns")
    return response


def _describe_pending(response: MaintenanceResponse) -> str:
    pending = sorted(response.pending_proxies.items())
    names = (f"{node_id} ({escape_controls(error)})" if error else node_id for node_id, error in pending)
    subject, verb = ("proxies", "have") if len(pending) > 1 else ("proxy", "has")
    return f"the {subject} on {', '.join(names)} {verb} not applied the change yet"
