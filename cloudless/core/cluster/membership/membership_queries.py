"""Read the membership records from the state: autopilot settings and status, join requests and replacements."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model import AutopilotRecord, AutopilotStatus, JoinRecord, ReplacementRecord, Role
from cloudless.core.state import View
from cloudless.core.state.cluster_view import find_record


@dataclass(frozen=True, slots=True)
class JoinRequest:
    """A coordinator's stored request to join. The queue is ordered by `create_revision`."""

    record: JoinRecord
    create_revision: int
    mod_revision: int


@dataclass(frozen=True, slots=True)
class PendingReplacement:
    record: ReplacementRecord
    mod_revision: int


def autopilot_of(view: View) -> AutopilotRecord:
    """Return the autopilot settings, or the defaults if none are stored."""
    return find_record(view, AutopilotRecord) or AutopilotRecord()


def autopilot_status_of(view: View) -> AutopilotStatus:
    """Return the stored autopilot status, or an empty status if the leader has not written one."""
    return find_record(view, AutopilotStatus) or AutopilotStatus()


def count_peak_voters(view: View, voters: int) -> int:
    """Return the highest number of voters that the cluster has had, given the current number.

    A stored status may lack that number. Such a cluster has had a second member if its autopilot has
    ever acted, or if a second coordinator has an identity.
    """
    status = autopilot_status_of(view)
    if status.voters_peak:
        return max(voters, status.voters_peak)
    identities = sum(identity.record.role is Role.COORDINATOR for identity in view.identities.values())
    return max(voters, 2 if status.doing or identities > 1 else 1)


def joins_of(view: View) -> dict[str, JoinRequest]:
    """Return the pending join requests by coordinator ID."""
    return {
        entry.record.id: JoinRequest(entry.record, entry.create_revision, entry.mod_revision)
        for entry in view.entries_of(JoinRecord).values()
    }


def replacements_of(view: View) -> dict[str, PendingReplacement]:
    """Return the pending coordinator replacements, keyed by the ID of the old coordinator."""
    return {
        entry.record.id: PendingReplacement(entry.record, entry.mod_revision)
        for entry in view.entries_of(ReplacementRecord).values()
    }
