"""Commit planned changes and wait until the local state replica includes them.

Control loops need both steps, because a plan computed from an older view would repeat the same decisions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from loguru import logger

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer, PreconditionFailed
from cloudless.core.plan import Change
from cloudless.core.volumes.displacement_events import add_displacement_events
from cloudless.errors import CloudlessError, CommitUncertain, Fenced, InvariantBroken, LeaseLost, Unavailable

BATCH_CHANGES_MAX = 500
"""Maximum number of changes to submit together. Serializing this many blocks the event loop for about 30 ms."""
COMMIT_TIMEOUT_S = 5.0
CATCH_UP_TIMEOUT_S = 5.0
CATCH_UP_ATTEMPTS = 3


def _log_unwritable(change: Change, error: InvariantBroken) -> None:
    logger.error('cannot write the change "{}" to etcd: {}', change.reason, error)


async def commit_changes(
    committer: Committer,
    replica: Replica,
    changes: Sequence[Change],
    on_unwritable: Callable[[Change, InvariantBroken], object] = _log_unwritable,
) -> int:
    """Commit independent changes and wait until the state replica includes them. Return the number of rejected changes.

    A change is left to the next plan if its preconditions fail, its outcome is uncertain, or etcd rejects it, because a
    single rejected change must not end the leader's term. `on_unwritable` is called for each change that can never be
    written, even with retries. Raises Fenced and LeaseLost.

    A change that displaces a volume's data is committed together with an event.
    """
    now_ms = replica.wall_ms()
    changes = [add_displacement_events(replica.machine, change, now_ms) for change in changes]
    refused = 0
    for start in range(0, len(changes), BATCH_CHANGES_MAX):
        refused += await _commit_batch(committer, replica, changes[start : start + BATCH_CHANGES_MAX], on_unwritable)
    return refused


async def _commit_batch(
    committer: Committer,
    replica: Replica,
    changes: Sequence[Change],
    on_unwritable: Callable[[Change, InvariantBroken], object],
) -> int:
    results = await committer.commit_all(changes, timeout_s=COMMIT_TIMEOUT_S)
    newest, refused, uncertain = 0, 0, False
    for change, result in zip(changes, results, strict=True):
        if isinstance(result, PreconditionFailed):
            newest, refused = max(newest, result.revision), refused + 1
        elif isinstance(result, (Fenced, LeaseLost)):
            raise result
        elif isinstance(result, InvariantBroken):
            on_unwritable(change, result)
            refused += 1
        elif isinstance(result, CloudlessError):
            logger.debug("failed to commit a change to the cluster store: {}", result)
            refused += 1
            uncertain |= isinstance(result, CommitUncertain)
        else:
            newest = max(newest, result.revision)
    await _wait_for_replica(replica, newest, uncertain)
    return refused


async def _wait_for_replica(replica: Replica, revision: int, uncertain: bool) -> None:
    """Wait until the state replica reaches `revision`. If `uncertain` is true, also wait for all writes made so far.

    A plan computed from an older view would repeat the same decisions. Raises Unavailable if the replica does not catch
    up. That ends the term, so that another coordinator, whose replica may be current, can take over.
    """
    for tries_left in reversed(range(CATCH_UP_ATTEMPTS)):
        try:
            await replica.wait_for(revision, timeout_s=CATCH_UP_TIMEOUT_S)
            if uncertain:
                await replica.linearize(timeout_s=CATCH_UP_TIMEOUT_S)
            return
        except Unavailable as error:
            logger.debug("waiting for the local state replica to catch up: {}", error)
            if not tries_left:
                raise
