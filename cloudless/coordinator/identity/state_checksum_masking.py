"""Hide the real checksum (digest) of the cluster state from users with the viewer role. They could otherwise use the
checksum to guess passwords.

The digest is a sum of hashes of the stored records. A viewer who watches a change knows the whole record except for its
passwords, and could test guesses against the change in the sum. Viewers therefore get a keyed hash of the digest, which
is still the same on all coordinators.
"""

from __future__ import annotations

import hashlib

from cloudless.coordinator.identity.caller import is_viewer
from cloudless.core.state import View


def format_digest(view: View, digest: int) -> str:
    """Format the checksum of the cluster state as 32 hexadecimal digits. For viewers, return a hash keyed with the
    encrypted CA keys.
    """
    plain = f"{digest:032x}"
    if not is_viewer():
        return plain
    secret = b"".join(sorted(authority.record.sealed_key for authority in view.authorities.values()))
    return hashlib.blake2b(plain.encode(), key=hashlib.blake2b(secret).digest(), digest_size=16).hexdigest()
