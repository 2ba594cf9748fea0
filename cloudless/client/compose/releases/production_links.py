"""Warn if the home page of a preview leads to production, where a tester would change live data.

The page is requested through port forwarding, which needs neither DNS, a certificate nor the preview's login.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Collection
from contextlib import suppress
from functools import partial

from cloudless.adapters.http.page_probe import PageProbe
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.image_platforms import parse_specs
from cloudless.client.compose.observation import read_observed_project
from cloudless.client.operations.port_forward import RemotePort, forward_connection
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.conversion import convert
from cloudless.core.model import PreviewRecord, Route, RouteProtocol
from cloudless.errors import CloudlessError

_LOOPBACK = ("127.0.0.1", 0)


def warn_about_production_links(client: Client, prepared: PreparedProject, preview: PreviewRecord) -> None:
    production = _list_production_hosts(client, prepared, preview)
    for service, spec in parse_specs(prepared.conversion).items():
        workload = prepared.conversion.manifests[service]["metadata"]["name"]
        for route in spec.service.routes:
            if not spec.replicas or route.redirect or route.protocol is RouteProtocol.GRPC:
                continue
            remote = RemotePort(prepared.namespace, workload, None, route.port)
            linked = _read_linked_hosts(client, remote, route)
            if hosts := sorted(host for host in linked if _matches(host, production) and not preview.owns_host(host)):
                warn(
                    f"the home page of {route.hosts[0]} sends visitors to production ({', '.join(hosts)}), where they "
                    f"would change live data. Set the site URL of service {service} from ${{CLOUDLESS_PREVIEW_URL}}, "
                    "or change it in the preview's database"
                )


def _list_production_hosts(client: Client, prepared: PreparedProject, preview: PreviewRecord) -> set[str]:
    specs = list(parse_specs(convert(prepared.project, DeploymentFacts())).values())
    with suppress(CloudlessError):  # A credential for previews cannot read the project.
        deployed = read_observed_project(client, preview.project)
        specs += [workload.record.spec for workload in deployed.services.values()]
    return {host for spec in specs for route in spec.service.routes for host in route.hosts}


def _matches(host: str, patterns: Collection[str]) -> bool:
    return host in patterns or f"*.{host.partition('.')[2]}" in patterns


def _read_linked_hosts(client: Client, remote: RemotePort, route: Route) -> set[str]:
    probe = PageProbe(route, _LOOPBACK, connect=partial(_open_tunnel, client, remote))
    if probe.run().reason:
        report(f"note: the home page of {route.hosts[0]} did not load, so it was not checked for links to production")
    return probe.list_linked_hosts()


def _open_tunnel(client: Client, remote: RemotePort) -> socket.socket:
    local_end, forwarded_end = socket.socketpair()

    def forward() -> None:
        with suppress(CloudlessError):  # The probe reports the closed connection.
            forward_connection(client, forwarded_end, remote)

    threading.Thread(target=forward, name="preview-probe", daemon=True).start()
    return local_end
