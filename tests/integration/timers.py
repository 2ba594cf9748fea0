"""The timers of a test cluster, expressed through the product's own settings.

On a busy machine a process can stall for seconds. With the production timers, such a stall starts an etcd election or
marks a node offline, and a test that is about something else fails. Functional tests therefore use `GENEROUS`.

The timeout of the links between coordinators has no setting: a leader that stalls for about two seconds is replaced
with any of these timers.
"""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Timers:
    """None keeps the product's default. `profile` sets the etcd election timeout and the leader lease."""

    profile: str | None
    node_timeout_s: float | None
    rpc_timeout_s: float

    @property
    def coordinator_settings(self) -> dict[str, str]:
        settings = {"PROFILE": self.profile, "NODE_TIMEOUT": self.node_timeout_s}
        return {name: str(value) for name, value in settings.items() if value is not None}


PRODUCTION = Timers(profile=None, node_timeout_s=None, rpc_timeout_s=10.0)
"""For fault scenarios, soak tests and benchmarks, which measure the product as users run it."""

GENEROUS = Timers(profile="slow-disk", node_timeout_s=20.0, rpc_timeout_s=60.0)
"""An etcd election timeout of 2 s and a leader lease of 6 s.

A longer node timeout would slow down every cluster start: the leader checks for new nodes every twentieth of it.
"""

FAST_NODE_TIMEOUT = replace(GENEROUS, node_timeout_s=None)
"""For tests that wait until a node is offline."""

FAST_ELECTIONS = replace(GENEROUS, profile=None)
"""For tests that wait for etcd elections and do not depend on which member leads."""
