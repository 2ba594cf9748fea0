"""Create the bootstrap file for a new cluster. The file provides the certificate authorities and the cluster key to the
initial coordinators.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from uuid import uuid4

from cloudless.errors import AlreadyExists, FieldViolation, InvalidSpec

LEAF_LIFETIME_S = 86_400


def write_bootstrap_file(out: Path, leaf_lifetime_s: int = LEAF_LIFETIME_S) -> None:
    """Write the bootstrap file of a new cluster, readable by its owner only.

    Raises AlreadyExists, and InvalidSpec for a certificate lifetime that is too short or too long.
    """
    from cloudless.adapters.pki.certificate_authority import LEAF_LIFETIME_MAX_S, LEAF_LIFETIME_MIN_S
    from cloudless.adapters.pki.cluster_key_store import generate_key_material as make_holdings
    from cloudless.adapters.pki.cluster_key_store import to_bootstrap_file

    if not LEAF_LIFETIME_MIN_S <= leaf_lifetime_s <= LEAF_LIFETIME_MAX_S:
        raise InvalidSpec([FieldViolation("--leaf-lifetime", f"must be between {LEAF_LIFETIME_MIN_S} s and 90 days")])
    try:
        descriptor = os.open(out, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError as error:
        raise AlreadyExists(
            f"{out} already exists", hint="delete the file, or choose another path with --out"
        ) from error
    holdings = make_holdings(uuid4().hex, time.time_ns() // 1_000_000, leaf_lifetime_s=leaf_lifetime_s)
    with open(descriptor, "wb") as file:
        file.write(to_bootstrap_file(holdings))
        file.flush()
        os.fsync(file.fileno())
