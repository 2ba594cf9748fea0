"""Read the network settings of a Docker engine.

The Docker library is not used, because an agent without containers would have to import it.
"""

from __future__ import annotations

import json
import socket
from http.client import HTTPException
from typing import Any

from cloudless.adapters.host.http_client import get_blocking
from cloudless.core.network.kernel.docker_firewall import DockerNetworkSettings

TIMEOUT_S = 5.0
_RESPONSE_BYTES_MAX = 1 << 20
_OPTION = "com.docker.network.bridge."


def find_network_settings(host: str) -> DockerNetworkSettings | None:
    """Query the engine at `host` (`unix://PATH`). Return None if the query fails. This call blocks."""
    try:
        info, options = _get(host, "/info"), _get(host, "/networks/bridge").get("Options") or {}
        bridge = options.get(_OPTION + "name", "")
        # The bridge of a rootless engine is in another network namespace, but a second engine can use the same name.
        is_rootless = "name=rootless" in (info.get("SecurityOptions") or ())
        return DockerNetworkSettings(
            bridge=bridge if not is_rootless and bridge in dict(socket.if_nameindex()).values() else "",
            masquerades=options.get(_OPTION + "enable_ip_masquerade") == "true",
            uses_nftables=(info.get("FirewallBackend") or {}).get("Driver", "").startswith("nftables"),
            binding_address=str(options.get(_OPTION + "host_binding_ipv4", "")),
        )
    except (OSError, HTTPException, ValueError, TypeError, AttributeError):
        return None


def _get(host: str, path: str) -> dict[str, Any]:
    """Return the JSON object at `path`, or an empty object if it does not exist."""
    with get_blocking(host.removeprefix("unix://"), "docker", path, TIMEOUT_S) as response:
        if response.status not in (200, 404):
            raise OSError(f"the Docker engine rejected the request for {path}")
        return dict(json.loads(response.read(_RESPONSE_BYTES_MAX))) if response.status == 200 else {}
