"""Why a running task takes no connection at its port, and what to change."""

from __future__ import annotations

from collections.abc import Set

from cloudless.core.exposure.nodes import name_few
from cloudless.core.model import Port
from cloudless.core.tasks.environment import port_variable


def explain_deafness(
    port: Port, number: int, *, in_container: bool, listening: Set[int], on_loopback: Set[int]
) -> tuple[str, str]:
    """Return fault and cure for a task that should listen on `number`.

    `listening` and `on_loopback` are the TCP ports in use in the task's network, as far as they can be seen. That of a
    process is the node's, whose other ports say nothing of the task.
    """
    where = " in its container" if in_container else ""
    if number in listening:
        return (
            f"port {number} is in use{where}, but takes no connection from the node's address",
            "have the program listen on 0.0.0.0, and see whether it hangs: `cloudless task logs`",
        )
    if number in on_loopback:
        return f"it listens on port {number} only at the loopback{where}", "have the program listen on 0.0.0.0"
    if not in_container:
        return f"nothing listens on port {number}", f"have the program listen on 0.0.0.0:${port_variable(port.name)}"
    others = f", but on {name_few([str(one) for one in sorted(listening)])}" if listening else ""
    return (
        f"nothing listens on port {number}{where}{others}",
        f"set containerPort of port {port.name} to where the program listens, which must be at 0.0.0.0",
    )
