"""The `ingress` commands, which list and troubleshoot HTTP routes, and switch them to the maintenance page."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.global_options import Command, current, given_options
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.write_options import request_id_option

EXIT_PROBLEM_FOUND = 1
_FLAGS = {"allow_from": "--allow-from", "message": "--message"}

_target_argument = click.argument("target", metavar="[PROJECT|NAMESPACE/WORKLOAD]", required=False)
_wait_timeout_option = click.option(
    "--wait-timeout",
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="Maximum time to wait for the proxies.",
)


@click.group(cls=LazyGroup)
def ingress() -> None:
    """List and troubleshoot HTTP routes, and switch sites to maintenance."""


@ingress.command("list", cls=Command)
def list_() -> None:
    """List HTTP routes with their request rates, errors and response times.

    P50 is the median response time, and P95 is the 95th percentile. All namespaces are included unless you pass
    --namespace.
    """
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.network_views import ROUTES
    from cloudless.cli.output.route_traffic import list_traffic_notes
    from cloudless.client.operations.network.routes import list_routes

    options = current()
    with options.client() as client:
        routes = list_routes(client, options.namespace, traffic=options.output != "name", read=options.read())
    show_list(
        options,
        ROUTES,
        routes,
        empty="no routes found; run `cloudless workload example ingress` to see how to define a route",
    )
    if options.output not in ("json", "yaml"):
        for note in list_traffic_notes(routes):
            click.echo(note, err=True)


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


@ingress.group("maintenance", cls=LazyGroup)
def maintenance() -> None:
    """Show visitors a maintenance page instead of a site."""


@maintenance.command("on", cls=Command)
@_target_argument
@click.option("--message", metavar="TEXT", help='One line of plain text that the page shows. Pass "" to clear it.')
@click.option(
    "--allow-from",
    multiple=True,
    metavar="RANGE",
    help='IP address or range of clients that still reach the application. Can be repeated. Pass "" to clear the list.',
)
@_wait_timeout_option
@request_id_option
def switch_on(
    target: str | None, message: str | None, allow_from: tuple[str, ...], wait_timeout: float, request_id: str
) -> None:
    """Answer the requests to a project or a workload with a maintenance page.

    The services keep running, and the page stays through deployments and restarts. If you run the command again, the
    settings that you omit keep their values. PROJECT defaults to the Compose project in the current directory.

    Exits with 3 if a reachable proxy has not applied the change in time.
    """
    from dataclasses import replace

    from cloudless.cli.output.network_views import show_maintenance
    from cloudless.client.operations.network.maintenance import start_maintenance
    from cloudless.errors import InvalidSpec

    namespace, workload = _select_target(target)
    options = current()
    try:
        with options.client() as client:
            site = start_maintenance(
                client,
                namespace,
                workload,
                message=message,
                allow_from=[cidr for cidr in allow_from if cidr] if allow_from else None,
                timeout_s=wait_timeout,
                request_id=request_id,
            )
    except InvalidSpec as error:
        problems = [replace(problem, field=_FLAGS.get(problem.field, problem.field)) for problem in error.problems]
        if not problems:
            raise
        raise InvalidSpec(problems, hint=error.hint) from error
    show_maintenance(options, namespace, workload, site)


@maintenance.command("off", cls=Command)
@_target_argument
@_wait_timeout_option
@request_id_option
def switch_off(target: str | None, wait_timeout: float, request_id: str) -> None:
    """Let all visitors reach a project or a workload again.

    PROJECT defaults to the Compose project in the current directory.

    Exits with 3 if a reachable proxy has not applied the change in time.
    """
    from cloudless.cli.output.network_views import show_maintenance
    from cloudless.client.operations.network.maintenance import end_maintenance

    namespace, workload = _select_target(target)
    options = current()
    with options.client() as client:
        end_maintenance(client, namespace, workload, timeout_s=wait_timeout, request_id=request_id)
    show_maintenance(options, namespace, workload, None)


def _select_target(target: str | None) -> tuple[str, str]:
    """Return a namespace and a workload, or "" for a project. An ambiguous name must not select a whole namespace."""
    from cloudless.cli.commands.protect.selection import select_namespace

    if target is not None and not all(target.split("/")):
        raise click.UsageError(f"{target!r} is incomplete; specify PROJECT or NAMESPACE/WORKLOAD")
    if target and "/" in target:
        return current().target(target)
    if target and (namespace := given_options().namespace_option) not in ("", target):
        raise click.UsageError(
            f"{target} is ambiguous with --namespace; specify {namespace} for the whole namespace, or "
            f"{namespace}/{target} for one workload"
        )
    return select_namespace(target), ""
