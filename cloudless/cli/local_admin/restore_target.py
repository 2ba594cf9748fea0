"""Validate the settings of a coordinator that is created from a backup or from a recovered data directory."""

from __future__ import annotations

from pathlib import Path

from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.text.setting_parsers import parse_address
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.offline.backup_restore import RestoreTarget


def build_restore_target(
    data_dir: Path, node_id: str, raft_address: str, scheme: str, identity_dir: Path | None
) -> RestoreTarget:
    """Validate the restore options, and return the settings of the coordinator that the backup will be restored to.
    Raises InvalidSpec with all problems found.
    """
    problems = []
    if not NAME_PATTERN.fullmatch(node_id):
        problems.append(FieldViolation("--node-id", "must be 1 to 63 characters from a-z, 0-9, '-' and '.'"))
    peer_url = build_peer_url(raft_address, "--raft-address", scheme, problems)
    return RestoreTarget(data_dir=data_dir, node_id=node_id, peer_url=peer_url, identity_dir=identity_dir)


def build_peer_url(raft_address: str, field: str, scheme: str, problems: list[FieldViolation] | None = None) -> str:
    """Return the peer URL of an etcd member.

    Raises InvalidSpec if the address is invalid or the caller passes earlier `problems`, which are included in the
    error.
    """
    all_problems = list(problems or ())
    try:
        address = parse_address(raft_address)
        if address.startswith("0.0.0.0:"):
            raise ValueError("must be an address that the other hosts can reach, such as 10.0.0.5:3000")
    except ValueError as error:
        all_problems.append(FieldViolation(field, str(error)))
        address = ""
    if all_problems:
        raise InvalidSpec(all_problems)
    return f"{scheme}://{address}"
