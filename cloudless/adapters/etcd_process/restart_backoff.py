"""Pure functions that compute the backoff before an etcd member is restarted.

The delay doubles from 0.1 s to at most 10 s, so a member that cannot start uses almost no resources. Half of each delay
is random jitter, so members that failed for the same reason do not restart in lockstep. The backoff is reset after a
member has run for 30 s.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.backoff import compute_backoff


@dataclass(frozen=True, slots=True)
class MemberRestartPolicy:
    first_s: float = 0.1
    max_s: float = 10.0
    # A run of at least this duration resets the failure count.
    stable_s: float = 30.0


def count_failures(policy: MemberRestartPolicy, failures: int, ran_s: float) -> int:
    """Return the number of consecutive etcd failures, including the most recent exit."""
    return 1 if ran_s >= policy.stable_s else failures + 1


def restart_delay_s(policy: MemberRestartPolicy, failures: int, chance: float) -> float:
    """Return the backoff delay in seconds before etcd is restarted. `failures` is the number of consecutive failures
    and must be at least 1.

    `chance` is a random number in [0, 1) that selects a delay between 50% and 100% of the full backoff.
    """
    return compute_backoff(failures, policy.first_s, policy.max_s) * (0.5 + 0.5 * chance)
