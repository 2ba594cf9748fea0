"""`ingress list|explain`: the routes from outside, and why one does not work."""

from __future__ import annotations

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import no_names
from cloudless.cli.options.global_options import Command, current

FOUND_PROBLEM = 1


@click.group(cls=LazyGroup, aliases={"describe": "explain"})
def ingress() -> None:
    """Show the HTTP routes of workloads, and find out why one does not work."""


@ingress.command("list", cls=Command)
def list_routes() -> None:
    """List the routes of all namespaces, or of --namespace."""
    from cloudless.cli.client.methods import LIST_ROUTES
    from cloudless.cli.client.paging import pages
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.network_views import ROUTES
    from cloudless.rpc.v1.network_pb2 import ListRoutesRequest

    options = current()
    request = ListRoutesRequest(read=options.read(), namespace=options.namespace)
    with options.client() as client:
        found = [route for page in pages(client, LIST_ROUTES, request) for route in page.routes]
    show_list(options, ROUTES, found, empty="no routes: `cloudless workload example ingress` shows how to write one")


@ingress.command("explain", cls=Command)
@click.argument("url", metavar="HOST|URL")
@click.option("--no-probe", is_flag=True, help="Ask only the cluster: look up no name and try no port from here.")
@no_names
def explain(url: str, no_probe: bool) -> None:
    """Check the way of a request: DNS and ports from this machine, then proxies, certificate and tasks.

    The ports of a few ready tasks are tried by their own nodes.

    Exits with 1 if it finds a problem.
    """
    from cloudless.cli.client.methods import EXPLAIN_ROUTE
    from cloudless.cli.operations.route_probe import probe_route
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.network_views import show_checks
    from cloudless.cli.output.plain import to_plain
    from cloudless.rpc.v1.network_pb2 import ExplainRouteRequest

    options = current()
    with options.client() as client:
        answer = client.call(EXPLAIN_ROUTE, ExplainRouteRequest(read=options.read(), url=url))
    for place, check in enumerate([] if no_probe else probe_route(answer)):
        answer.checks.insert(place, check)
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(answer))
    else:
        show_checks(answer.checks)
    if any(check.verdict == "problem" for check in answer.checks):
        raise SystemExit(FOUND_PROBLEM)
