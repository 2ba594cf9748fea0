"""A reason is identified by its code."""

from dataclasses import replace

from cloudless.agent.tasks.folder_downloads import _describe_kept
from cloudless.core.backups.volumes.replay_result import REPLAY_ERROR
from cloudless.core.model import Volume
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.volumes.write_conflicts import Holder, describe_block
from tests.unit.agent.probes_fixtures import build_task


def test_messages_are_selected_by_their_codes_and_not_by_their_wording():
    code = ReasonCode.AWAITING_WORKLOAD
    messages = ["new tasks are waiting until workload db is ready", "reworded", "other"]
    codes = {"reworded": code.with_subject("web"), "other": "a-later-code"}
    assert code.select(messages, codes) == {"reworded": "web"}


def test_the_code_of_a_blocked_database_names_the_holder():
    reason = describe_block(Holder("data", "db", 2), "PostgreSQL")
    assert ReasonCode.DATABASE_IN_USE.find_subject(reason.code) == "data/2/db"


def test_a_task_that_is_given_up_loses_the_code_of_an_earlier_stop():
    task = replace(build_task(), reason_code=ReasonCode.STOPS_FIRST).give_up("volume data failed over", 1)
    assert not ReasonCode.STOPS_FIRST.matches(task.reason_code)


def test_the_words_that_the_previous_release_searches_for_are_kept():
    volume = Volume(name="data", mount_path="/data", claim="data", folder="site")
    assert _describe_kept(volume, ["a", "b"]).endswith("pushed folder site: a, b")
    assert describe_block(Holder("data", "db", 2), "PostgreSQL").message.startswith("not started: ")
    assert REPLAY_ERROR == "cannot use the archived log"
