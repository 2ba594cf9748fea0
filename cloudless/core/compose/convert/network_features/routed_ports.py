"""Declare the container ports that `x-cloudless.ingress` names, so that a route needs no `expose`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.ports import declare_port
from cloudless.core.compose.convert.quantities import is_number

_PORT_MAX = 65_535
_EXAMPLE = "`x-cloudless: {ingress: [{host: app.example.com, port: 8000}]}`"


def declare_routed_ports(draft: ManifestDraft) -> None:
    """Call this after the overlay. A route that already matches a declared port does not change the manifest."""
    extension = draft["x-cloudless"]
    for key in ("host", "domain", "https", "port"):
        extension[key].reject(f"this key is unknown; to serve the service over HTTPS, use {_EXAMPLE}")
    setting = extension["ingress"]
    if not setting.value or "ports" in extension.value:
        return
    if not isinstance(setting.value, list):
        setting.reject(f"must be a list of routes, as in {_EXAMPLE}")
        return
    routes = draft.spec["ingress"] = [_declare_port(draft, setting, route) for route in setting.value]
    if any(map(_uses_default_port, routes)) and len(_list_tcp_entries(draft)) != 1:
        setting.reject(f"each route needs the port that the container listens on, as in {_EXAMPLE}")


def _declare_port(draft: ManifestDraft, setting: ComposeSetting, route: object) -> object:
    if not isinstance(route, Mapping) or route.get("redirect") or not is_number(str(route.get("port"))):
        return route
    number, entries = int(route["port"]), _list_tcp_entries(draft)  # A variable expands to a string.
    if not 0 < number <= _PORT_MAX:
        setting.reject(f"the port of a route must be between 1 and {_PORT_MAX}, not {number}")
    elif any(number in (entry.get("containerPort"), entry.get("hostPort")) for entry in entries):
        pass
    elif target := next((entry.get("containerPort") for entry in entries if entry.get("publish") == number), None):
        setting.reject(f"{number} is the published port, but a route needs the container's port; use `port: {target}`")
    elif (mode := str(draft["network_mode"].value)) == "none" or ":" in mode:
        setting.reject(f"a route cannot reach a service with `network_mode: {mode}`; move it to one with a network")
    else:
        declare_port(draft, number, "tcp")
    return {**route, "port": number}


def _uses_default_port(route: object) -> bool:
    if isinstance(route, Mapping):
        return route.get("port") is None and route.get("redirect") is None
    return isinstance(route, str)


def _list_tcp_entries(draft: ManifestDraft) -> list[dict[str, Any]]:
    return [entry for entry in draft.spec.get("ports", ()) if "protocol" not in entry]
