"""The version of Caddy that cloudless is tested with, and the oldest version that works.

Other versions treat requests differently. For example, 2.11.4 drops every header that has an underscore in its name.
"""

from __future__ import annotations

import re

TESTED_VERSION = "2.11.2"
OLDEST_VERSION = "2.11.2"


def parse_version_output(output: bytes) -> str:
    """Return the version number that `caddy version` printed, or "" if the output contains none."""
    match = re.match(r"v?(\d+\.\d+\.\d+)", output.decode(errors="replace"))
    return match[1] if match else ""
