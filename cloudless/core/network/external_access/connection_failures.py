"""Explain why a running task does not accept connections on its port, and suggest a fix."""

from __future__ import annotations

from collections.abc import Set

from cloudless.core.model import Port
from cloudless.core.tasks.environment import port_variable
from cloudless.core.text.name_lists import format_name_list

_EPHEMERAL_PORT_MIN = 32768


def list_server_ports(on_loopback: Set[int]) -> list[int]:
    """Return a container's loopback ports without the ephemeral ones, such as the port of Docker's DNS server."""
    return sorted(number for number in on_loopback if number < _EPHEMERAL_PORT_MIN)


def explain_connection_failure(
    port: Port, number: int, *, in_container: bool, listening: Set[int], on_loopback: Set[int]
) -> tuple[str, str]:
    """Return an error message and a hint for a task that does not accept connections on port `number`.

    `listening` and `on_loopback` are the TCP ports that are visibly in use in the task's network namespace. A process
    task shares the node's network, so other open ports do not indicate anything about the task.
    """
    location = " in the container" if in_container else ""
    if number in listening:
        return (
            f"the task is listening on port {number}{location}, but connections from the node's IP address fail",
            "configure the program to listen on 0.0.0.0, and run `cloudless task logs` to check whether it hangs",
        )
    if number in on_loopback:
        return (
            f"port {number}{location} is bound only to the loopback address",
            "configure the program to listen on 0.0.0.0",
        )
    if not in_container:
        return (
            f"nothing listens on port {number}",
            f"configure the program to listen on 0.0.0.0:${port_variable(port.name)}",
        )
    addresses = [*map(str, sorted(listening))] or [f"localhost:{other}" for other in list_server_ports(on_loopback)]
    others = f", only on {format_name_list(addresses)}" if addresses else ""
    return (
        f"nothing listens on port {number}{location}{others}",
        f"for port {port.name}, set `containerPort` to the program's listening port, and make sure that the program "
        "binds to 0.0.0.0",
    )
