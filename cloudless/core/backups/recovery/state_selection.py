"""Select the cluster state from which a recovery starts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cloudless.core.backups.recovery.outcomes import format_time
from cloudless.core.backups.volumes.snapshot_list import CLOCK_SKEW_MAX_MS
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.errors import NotFound

REVOKED_CREDENTIALS_WARNING = (
    "users, CI credentials, secrets and cluster keys return to the restored state, so credentials that were revoked "
    "or replaced since then work again; as soon as the cluster runs, check `cloudless user list` and "
    "`cloudless credential list`, and repeat those changes"
)
_LEAKED_STATE_WARNING = (
    "this state predates a leak, so its credentials would give the intruder your new recovery key; allow only your own "
    "address to reach the new cluster's API until you have repeated the procedure for a compromised coordinator"
)


class StoredState(NamedTuple):
    generation: int
    snapshot: ResticSnapshot


def rank_states(states: Sequence[StoredState], at_ms: int, now_ms: int) -> tuple[list[StoredState], list[str]]:
    """Return the states to try in order, and warnings. Raises NotFound if all states are later than `at_ms`.

    A later generation always comes first, because a leaked key can forge states in the earlier ones.
    """
    ranked = sorted(states, key=lambda state: (state.generation, state.snapshot.time_ms), reverse=True)
    limit_ms = at_ms or now_ms + CLOCK_SKEW_MAX_MS
    selected = [state for state in ranked if state.snapshot.time_ms <= limit_ms]
    later = [state for state in ranked if state.snapshot.time_ms > limit_ms]
    if not later:
        return selected, []
    if not at_ms:
        warning = (
            f"the target has a cluster state from the future ({format_time(later[0].snapshot.time_ms)}), which is used "
            "only if there is no other; check this machine's clock, or select that state with --at"
        )
        return selected + later, [warning]
    if not selected:
        oldest = format_time(min(state.snapshot.time_ms for state in later))
        raise NotFound(
            f"the target has no cluster state from {format_time(at_ms)} or earlier; its oldest state is from {oldest}",
            hint="recover to a later time, and then restore older volumes with `cloudless backup restore --at`",
        )
    if selected[0].generation < ranked[0].generation:
        return selected, [REVOKED_CREDENTIALS_WARNING, _LEAKED_STATE_WARNING]
    return selected, [REVOKED_CREDENTIALS_WARNING]
