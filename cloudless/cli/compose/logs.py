"""Print the logs of several services, prefixing each line with the service name and replica number."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from contextlib import closing

import click

from cloudless.cli.interaction.logs import format_line
from cloudless.client.compose.logs import read_service_logs
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest

_NUMBER_WIDTH = len("-1")


def print_service_logs(client: Client, requests: Mapping[str, ReadLogsRequest], *, marked: bool) -> None:
    """Print the logs, and close the client.

    The client is not closed after Ctrl-C. `timeout` sends the signal twice, and a second interrupt while gRPC closes a
    channel with open streams would make the process hang.
    """
    width, terminal = max(map(len, requests), default=0) + _NUMBER_WIDTH, sys.stdout.isatty()
    has_output = False
    with closing(read_service_logs(client, requests, with_slots=marked)) as outputs:
        for service, slot, lines in outputs:
            has_output = has_output or bool(lines)
            name = service if slot is None else f"{service}-{slot + 1}"
            prefix, timed = f"{name:<{width}} | ".encode() if marked else b"", requests[service].timestamps
            formatted = (format_line(line, marked=False, timed=timed, terminal=terminal) for line in lines)
            sys.stdout.buffer.write(b"".join(prefix + line for line in formatted))
            sys.stdout.buffer.flush()
    client.close()
    if not has_output and any(request.previous for request in requests.values()):
        click.echo("no previous run has any output; to include replaced containers, use `--since 1h` instead", err=True)
