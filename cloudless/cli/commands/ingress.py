"""The `ingress` commands, which list and troubleshoot HTTP routes."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import no_names

EXIT_PROBLEM_FOUND = 1


@click.group(cls=LazyGroup, aliases={"describe": "explain"})
def ingress() -> None:
    """List and troubleshoot the HTTP routes of workloads."""


@ingress.command("list", cls=Command)
def list_() -> None:
    """List HTTP routes. All namespaces are included unless you pass --namespace."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.network_views import ROUTES
    from cloudless.client.operations.network.routes import list_routes

    options = current()
    with options.client() as client:
        routes = list_routes(client, options.namespace, read=options.read())
    show_list(
        options,
        ROUTES,
        routes,
        empty="no routes found; run `cloudless workload example ingress` to see how to define a route",
    )


@ingress.command("explain", cls=Command)
@click.argument("url", metavar="HOST|URL")
@click.option(
    "--no-probe", is_flag=True, help="Query only the cluster. Skip the DNS and port checks from this machine."
)
@no_names
def explain(url: str, no_probe: bool) -> None:
    """Diagnose the routing of requests to a host name or URL, step by step.

    The command checks DNS and ports from this machine, and then the proxies, the certificate and the tasks. The ports
    of a few ready tasks are probed from the nodes that run them.

    Exits with 1 if a problem is found.
    """
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.network_views import show_checks
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.network.routes import explain_route

    options = current()
    with options.client() as client:
        response = explain_route(client, url, probe=not no_probe, read=options.read())
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(response))
    else:
        show_checks(response.checks)
    if any(check.verdict == "problem" for check in response.checks):
        raise SystemExit(EXIT_PROBLEM_FOUND)
