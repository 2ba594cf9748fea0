"""Explain the consequences of freeing the common ports before an admin confirms it."""

from __future__ import annotations

from collections.abc import Sequence

import click

from cloudless.cli.options import confirmation
from cloudless.client.operations.cluster import common_ports
from cloudless.client.operations.identity.identities import get_own_identity
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.objects_pb2 import ROLE_ADMIN

_NOTICE = """\
The coordinators of cluster {cluster} will move to other ports:

  PURPOSE      OLD    NEW    ALLOW THE NEW PORT IN FIREWALLS FROM
  API          8080   7380   all hosts of the cluster, users and CI runners
  HTTP         8081   7381   users of the console or the HTTP API, and load balancers
  metrics      9090   7382   Prometheus
  etcd peers   3000   7383   other coordinators only

  - With ufw, run this on each coordinator:
      ufw allow 7380/tcp && ufw allow proto tcp from YOUR_PRIVATE_NETWORK to any port 7383
  - An existing firewall rule for an old port will expose the workload that publishes this port.
  - Scrapers, HTTP clients, load balancers and tunnels need the new addresses.
  - Without TLS, all clients need them too, or their requests go to the workload that publishes 8080.
  - You cannot move the coordinators back to the old ports.
  - The coordinators restart one at a time. Tasks keep running.{pause}
  - Nothing changes unless all coordinators, all agents and this machine can reach the new ports.
"""
_PAUSE = " The API is unavailable for a few seconds."


def show_notice(usage: common_ports.PortUsage) -> None:
    pause = _PAUSE if usage.voters < 3 else ""
    for line in _NOTICE.format(cluster=confirmation.describe_cluster(), pause=pause).split("\n"):
        click.echo(line, err=True)


def offer_free_ports(client: Client, ports: Sequence[int]) -> bool:
    """Ask an admin on a terminal whether to free the ports that a project publishes. Return whether they are free."""
    if not confirmation.is_interactive():
        return False
    identity = get_own_identity(client)
    if identity.name and identity.role != ROLE_ADMIN:  # a cluster without TLS has no names or roles
        return False
    click.echo(f"The project publishes port {', '.join(map(str, ports))}, which the coordinators use.", err=True)
    show_notice(common_ports.plan_free_ports(client))
    if not confirmation.offer("Free the ports?"):
        return False
    common_ports.free_ports(client)
    return True
