"""Detect two agents that use the same node ID.

The running agent keeps the ID, because otherwise both agents would run the node's tasks. An agent that restarts in
place is accepted immediately, because the lock on its data directory proves that its previous process has exited. Any
other agent must wait until the node has been unresponsive for some time:

    agent ID     incarnation   boot ID, directory   interpretation
    different    -             -                    another machine with the same CLOUDLESS_NODE_ID
    same         earlier       -                    an agent that was superseded by a copy of its data directory
    same         later         different            a copy, or the same machine after a reboot
    same         later         same                 the same agent after a restart
"""

from __future__ import annotations

from cloudless.core.model import NodeInfo


def find_duplicate_identifier(registered: NodeInfo | None, info: NodeInfo, *, moved: bool) -> str:
    """Detect whether a connecting agent uses the same node ID as another registered agent. Return the duplicated
    identifier, or "" if both are the same agent.

    The result is "node id" or "identity". `moved` means that the data directory is at a different path than before.
    A stored record may have no agent ID or incarnation. Such a field is not compared.
    """
    if registered is None or "" in (registered.agent_id, info.agent_id):
        return ""
    if registered.agent_id != info.agent_id:
        return "node id"
    if 0 in (registered.incarnation, info.incarnation) or registered.incarnation == info.incarnation:
        return ""
    in_place = info.incarnation > registered.incarnation and info.boot_id == registered.boot_id and not moved
    return "" if in_place else "identity"
