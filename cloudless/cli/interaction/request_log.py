"""Print the requests for `logs --requests`, and explain a short or empty result."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.options.time_range import TimeRange
from cloudless.cli.output.broken_pipe import require_reader
from cloudless.cli.output.request_table import RequestTable
from cloudless.cli.output.serialization import to_plain
from cloudless.cli.output.terminal import echo_lines
from cloudless.client.operations.network.request_log import RequestFeed
from cloudless.client.operations.network.routes import list_routes
from cloudless.client.transport.sync_client import Client
from cloudless.errors import NotFound
from cloudless.rpc.v1.request_log_pb2 import ListRequestsRequest, RequestLine

DEFAULT_TAIL = 100
DEFAULT_RANGE_TAIL = 1000
_LIKELY_REASONS = (
    "a request is logged when it ends, only if it matches a route, and is kept for up to 7 days, or until the route "
    "has had `requestLog: false` for an hour"
)


def print_requests(
    options: Options, client: Client, query: ListRequestsRequest, times: TimeRange, *, tail: int | None, follow: bool
) -> None:
    """Raises AgentUnreachable after an incomplete result, and NotFound if no request has the given ID."""
    query.read.CopyFrom(options.read())
    query.since_ms, query.until_ms = times.since_ms, times.until_ms
    default_tail = DEFAULT_RANGE_TAIL if times.since_ms else DEFAULT_TAIL
    feed = RequestFeed(client, query)
    table = RequestTable(wide=options.output == "wide", qualified=query.all_namespaces)
    for index, requests in enumerate(feed.read(tail=default_tail if tail is None else tail, follow=follow)):
        if requests:
            echo_lines("\n".join(_format(options.output, table, requests)))
        if index == 0 and feed.is_cut and tail is None:
            click.echo(f"showing only the newest {feed.count} requests; for all of them, add `--tail -1`", err=True)
        require_reader()
    feed.require_complete()
    if query.id and not feed.count and tail != 0:
        raise NotFound(
            f"{_describe_no_match(query)} has the ID {query.id}",
            hint=f"{_LIKELY_REASONS}; an ID that your application or a CDN has generated is not the proxy's ID",
        )
    if not feed.count and tail != 0:
        click.echo(_explain_no_match(client, query), err=True)


def _format(output: str, table: RequestTable, requests: Sequence[RequestLine]) -> Iterable[str]:
    if output == "json":
        return (json.dumps(to_plain(request)) for request in requests)
    if output == "yaml":
        import yaml

        return ("---\n" + yaml.safe_dump(to_plain(request), sort_keys=False).rstrip() for request in requests)
    return (request.id for request in requests) if output == "name" else table.format(requests)


def _has_filters(query: ListRequestsRequest) -> bool:
    return bool(query.statuses or query.slower_than_ms or query.since_ms or query.until_ms)


def _describe_no_match(query: ListRequestsRequest) -> str:
    scope = "the namespaces that you can read" if query.all_namespaces else f"namespace {query.namespace}"
    if query.workloads:
        scope = ", ".join(f"{query.namespace}/{name}" for name in query.workloads)
    return f"no {'matching' if _has_filters(query) else 'logged'} request of {scope}"


def _explain_no_match(client: Client, query: ListRequestsRequest) -> str:
    summary = f"there is {_describe_no_match(query)}"
    routes = list_routes(client, query.namespace)
    if not any(route.workload in query.workloads or not query.workloads for route in routes):
        return f"{summary}: it has no HTTP route, and traffic to published ports or between services is not logged"
    return f"{summary}: {'try fewer filters or a longer range; ' * _has_filters(query)}{_LIKELY_REASONS}"
