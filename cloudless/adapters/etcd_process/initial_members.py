"""Persist the initial member list that the coordinators agree on during cluster bootstrap.

The list is written to disk before the agreement is sent to any peer. A coordinator that lost the list in a restart
could otherwise bootstrap a second cluster with different peers. The list is read only if the coordinator has never
belonged to a cluster. See `core.cluster.membership.dns_bootstrap`.
"""

from __future__ import annotations

import json
from pathlib import Path

from cloudless.adapters.host.durable_files import write_durably
from cloudless.errors import DataLost


def read_initial_members(path: Path) -> tuple[str, ...]:
    """Read the node IDs of the cluster's initial members from disk. Return an empty tuple if no member list has been
    agreed on.

    Raises DataLost if the file cannot be parsed.
    """
    try:
        return tuple(str(node_id) for node_id in json.loads(path.read_text(encoding="utf-8"))["founders"])
    except FileNotFoundError:
        return ()
    except (ValueError, KeyError, TypeError) as error:
        raise DataLost(
            f"cannot parse {path}: {error}",
            hint="to bootstrap a new cluster, delete the file; to join an existing cluster, set "
            "CLOUDLESS_RAFT_JOIN_ADDR",
        ) from error


def write_initial_members(path: Path, founders: tuple[str, ...]) -> None:
    """Durably write the node IDs of the cluster's initial members. Raises OSError."""
    write_durably(path, json.dumps({"founders": founders}))
