"""Report a warning condition while the proxy runs a version of Caddy that cloudless is not tested with."""

from __future__ import annotations

from cloudless.adapters.caddy.versions import TESTED_VERSION
from cloudless.adapters.host.programs.lookup import is_newer, is_tested_or_patched
from cloudless.core.model import NodeCondition

UNTESTED_PROXY = "proxy-version-untested"


def check_version(version: str, pid: int, now_ms: int) -> list[NodeCondition]:
    """Return the conditions for the Caddy process `pid`. An empty `version` means that the version is unknown."""
    if not version or is_tested_or_patched(version, TESTED_VERSION):
        return []
    if is_newer(TESTED_VERSION, version):
        message = f"the proxy runs Caddy {version}, which lacks the fixes of version {TESTED_VERSION}"
        fix = "Run `cloudless upgrade`."
        return [NodeCondition(kind=UNTESTED_PROXY, message=message, fix=fix, since_ms=now_ms, warning=True)]
    message = (
        f"the proxy runs Caddy {version} instead of the tested version {TESTED_VERSION}; newer versions drop request "
        "headers that have `_` or `.` in their names, and may close idle streams"
    )
    fix = (
        f"Install Caddy {TESTED_VERSION} as /usr/local/bin/caddy on the node, and unset CLOUDLESS_CADDY_BIN if it is "
        f"set. Then restart the agent and run `kill {pid}`, so that the agent starts the proxy with the new binary."
    )
    return [NodeCondition(kind=UNTESTED_PROXY, message=message, fix=fix, since_ms=now_ms, warning=True)]
