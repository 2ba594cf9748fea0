"""Switch the maintenance page of a project or a workload, and wait until the proxies have applied the change."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import GET_MAINTENANCE, SET_MAINTENANCE
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.maintenance_targets import describe_target, format_off_command
from cloudless.errors import CloudlessError, Conflict, FieldViolation, InvalidSpec, MethodNotAllowed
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
    message: str = "",
    allow_from: Sequence[str] = (),
    timeout_s: float = APPLY_TIMEOUT_S,
    request_id: str = "",
) -> MaintenanceSite:
    """An empty `workload` selects the whole namespace. Raises WaitTimeout with the proxies that are still pending."""
    request = _build_request(namespace, workload, request_id)
    try:
        request.MergeFrom(SetMaintenanceRequest(enabled=True, message=message, allow_from=allow_from))
    except UnicodeError as error:
        raise InvalidSpec([FieldViolation("", "the message and the addresses must be valid UTF-8")]) from error
    response = _switch(client, request, timeout_s)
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
    response = _switch(client, _build_request(namespace, workload, request_id), timeout_s)
    if any(not workload or site.settings.workload in ("", workload) for site in response.sites):
        raise Conflict(
            f"the maintenance of {describe_target(namespace, workload)} was started again in the meantime",
            hint="run `cloudless events` to see who switched it on",
        )


def warn_about_maintenance(client: Client, namespace: str) -> None:
    """Warn after a successful change that visitors do not see its result."""
    try:
        sites = client.call(GET_MAINTENANCE, GetMaintenanceRequest(namespace=namespace)).sites
    except CloudlessError:  # The coordinators may be older, and the change has succeeded regardless.
        return
    for site in sites:
        target = describe_target(namespace, site.settings.workload)
        command = format_off_command(namespace, site.settings.workload)
        if site.urls:
            effect = f"visitors of {', '.join(site.urls)} still see the maintenance page"
        else:
            effect = "visitors will see the maintenance page again if you deploy its routes within a day"
        warn(f"{target} is in maintenance, so {effect}; to end that, run `{command}`")


def _build_request(namespace: str, workload: str, request_id: str) -> SetMaintenanceRequest:
    return SetMaintenanceRequest(options=WriteOptions(request_id=request_id), namespace=namespace, workload=workload)


def _switch(client: Client, request: SetMaintenanceRequest, timeout_s: float) -> MaintenanceResponse:
    try:
        revision = client.call(SET_MAINTENANCE, request).header.revision
    except MethodNotAllowed as error:
        raise Conflict(
            "cannot switch the maintenance page, because the cluster is older than version 0.14",
            hint="run `cloudless upgrade`",
        ) from error
    query = GetMaintenanceRequest(read=ReadOptions(min_revision=revision), namespace=request.namespace)

    def poll() -> tuple[bool, MaintenanceResponse, str]:
        response = client.call(GET_MAINTENANCE, query)
        return not response.pending_proxies, response, _describe_pending(response)

    subject = f"the maintenance page of {describe_target(request.namespace, request.workload)}"
    response = wait_for(poll, timeout_s, f"switched {'on' if request.enabled else 'off'}: {subject}")
    if names := ", ".join(response.unavailable_proxies):
        warn(f"the proxy on {names} is offline or not running, and applies the change when it returns")
    return response


def _describe_pending(response: MaintenanceResponse) -> str:
    pending = sorted(response.pending_proxies.items())
    names = (f"{node_id} ({escape_controls(error)})" if error else node_id for node_id, error in pending)
    return f"the proxy on {', '.join(names)} has not applied the change yet"
