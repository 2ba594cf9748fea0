"""Reason codes stay compatible with the messages that earlier releases write and parse."""

from dataclasses import replace

import pytest

from cloudless.core.legacy_messages import parse_folder_warning
from cloudless.core.reason_codes import ReasonCode, to_stored_code
from cloudless.core.volumes.write_conflicts import Holder, describe_block
from tests.unit.agent.probes_fixtures import build_task

RELEASED_MESSAGES = {
    ReasonCode.OUT_OF_MEMORY: ("ran out of memory", "the task was killed because it ran out of memory (limit 24 MB)"),
    ReasonCode.PORT_RESERVED: ("is reserved by cloudless", "port 8080/tcp is reserved by cloudless (the API port)"),
    ReasonCode.MEMBER_REMOVAL_BLOCKED: ("is not removed", "is not removed: too few voters"),
    ReasonCode.STOPPED_BY_USER: ("stopped by a user", "stopped by a user"),
    ReasonCode.WAITING_FOR_WRITER: (
        "to stop because it is",
        "waiting for task a to stop because it is using the same volume",
    ),
    ReasonCode.OUTDATED_VALUES: ("--new-values", "`cloudless workload restart web -n default --new-values`"),
    ReasonCode.NAMESPACE_FORBIDDEN: ("cannot access namespace", "user ann is restricted and cannot access namespace a"),
    ReasonCode.INCREMENT_FAILED: ("the incremental transfer failed", "the incremental transfer failed: no parent"),
    ReasonCode.SOURCE_UNREACHABLE: ("no direct connection to node", "no direct connection to node h1 at 10.0.0.1:8090"),
    ReasonCode.AWAITING_WORKLOAD: ("are waiting until workload", "new tasks are waiting until workload db is ready"),
    ReasonCode.DIGEST_MISSING: (
        "the registry does not have the digest",
        "the registry does not have the digest of app:1",
    ),
    ReasonCode.IMAGE_NOT_UPDATED: ("the image is not updated", "the image is not updated: the lookup timed out"),
    ReasonCode.STOPS_FIRST: ("the old task stops first because", "the old task stops first because it uses a GPU"),
    ReasonCode.TARGET_DATA_MISSING: ("the repositories of target", "the repositories of target nas are not at /mnt"),
}


@pytest.mark.parametrize("code", RELEASED_MESSAGES)
def test_a_code_keeps_its_released_marker_and_matches_only_its_own_message(code):
    marker, message = RELEASED_MESSAGES[code]
    assert code.marker == marker
    assert [other for other in ReasonCode if other.matches(message, "")] == [code]


def test_a_code_takes_precedence_over_the_wording():
    code = ReasonCode.AWAITING_WORKLOAD
    released = RELEASED_MESSAGES[code][1]
    assert code.select([released, "reworded", "other"], {"reworded": code.with_subject("web")}) == {
        released: "db",
        "reworded": "web",
    }
    assert not code.matches(released, "a-later-code")


def test_the_message_of_a_blocked_database_names_the_same_holder_as_its_code():
    reason = describe_block(Holder("data", "db", 2), "PostgreSQL")
    assert ReasonCode.DATABASE_IN_USE.find_subject(reason.message, "") == "data/2/db"
    assert ReasonCode.DATABASE_IN_USE.find_subject("", reason.code) == "data/2/db"


def test_the_folder_warning_of_an_older_agent_is_found_in_its_message():
    assert parse_folder_warning("not ready; volume a keeps its own x") == "volume a keeps its own x"


def test_a_code_is_stored_only_after_the_upgrade():
    assert [to_stored_code("exited", level) for level in ("0.11", "0.12")] == ["", "exited"]


def test_a_task_that_is_given_up_loses_the_code_of_an_earlier_stop():
    task = replace(build_task(), reason_code=ReasonCode.STOPS_FIRST).give_up("volume data failed over", 1)
    assert not ReasonCode.STOPS_FIRST.matches(task.reason, task.reason_code)
