"""Track whether coordinators can connect to this agent and whether its node is cordoned.

An unreachable agent still runs its tasks, and a drained node waits indefinitely. On the node, these conditions are
visible only in the agent's log and metrics.
"""

from __future__ import annotations

from collections.abc import Callable

from loguru import logger


class Reachability:
    """The node's reachability and cordon status, as reported by coordinators.

    `fault` is the reason why coordinators cannot connect, or "" if they can. `on_change` is called when `fault`
    changes. `cordoned` is true if the node has been cordoned or drained.
    """

    def __init__(self, node_id: str, on_change: Callable[[], None]) -> None:
        self._node_id = node_id
        self._on_change = on_change
        self.fault = ""
        self.cordoned = False

    def set_fault(self, fault: str) -> None:
        """Record why coordinators cannot connect to this agent, or "" if they can, and log any change."""
        if fault == self.fault:
            return
        self.fault = fault
        if fault:
            logger.warning(
                "coordinators cannot connect to this agent: {}. Task logs, `exec` and resource usage are "
                "unavailable. Open the agent's port, or set CLOUDLESS_ADVERTISE_ADDR to a reachable address",
                fault,
            )
        else:
            logger.info("coordinators can connect to this agent again")
        self._on_change()

    def set_cordoned(self, cordoned: bool) -> None:
        """Record whether the node is cordoned, and log any change."""
        if cordoned == self.cordoned:
            return
        self.cordoned = cordoned
        if cordoned:
            logger.warning(
                "this node is cordoned or drained and will not receive new tasks until its planned reboot ends or "
                "you run `cloudless node uncordon {}`",
                self._node_id,
            )
        else:
            logger.info("this node can receive new tasks again")
