"""Records that were stored without reason codes are decoded with them."""

from dataclasses import replace

import pytest

from cloudless.coordinator.state.cluster_state_replica import _decode
from cloudless.core import keys
from cloudless.core.model import (
    BackupOperation,
    BackupRepository,
    Run,
    RunHistory,
    RunState,
    TaskObserved,
    TaskState,
)
from cloudless.core.record_migration import migrate
from cloudless.core.state import fingerprint
from cloudless.core.volumes.write_conflicts import Holder, find_holder
from cloudless.ports import KeyValue
from cloudless.rpc.codec import decode_record, encode_record
from tests.unit.agent.probes_fixtures import build_task

BLOCKED = "not started: volume data contains PostgreSQL data that slot 2 of workload db uses, and a second server"
LIMIT = "the freeze timed out; run `cloudless backup enable shop/db --method auto`"


def reload(key, record):
    return decode_record(keys.parse(key), encode_record(record))


def build_report(message, code=""):
    return TaskObserved(
        task_id="t1", node_id="n1", sequence=1, state=TaskState.BACKOFF, message=message, reason_code=code
    )


@pytest.mark.parametrize(
    ("message", "code"),
    [
        ("exited with code 3; the task restarts in 1 s (restart 1)", "exited"),
        ("ended by signal 9", "exited"),
        ("the task was killed because it ran out of memory (limit 24 MB)", "out-of-memory"),
        ("the registry does not have the digest of image app:1: not found", "digest-missing"),
        ("waiting for task a to stop because it is using the same volume", "waiting-for-writer/a"),
        (BLOCKED, "database-in-use/data/2/db"),
        ("waiting for task a to stop because it may be using the same volume", ""),
        ("the liveness probe exited with code 1", ""),
    ],
)
def test_a_report_gets_the_code_of_its_message(message, code):
    assert reload(keys.task_observed("t1"), build_report(message)) == build_report(message, code)


def test_a_stored_block_names_its_holder():
    assert find_holder(reload(keys.task_observed("t1"), build_report(BLOCKED))) == Holder("data", "db", 2)


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        ("stopped by a user", "stopped-by-user"),
        ("the old task stops first because it uses a GPU", "stops-first"),
        ("the workload was deleted", ""),
    ],
)
def test_a_stopped_task_gets_the_code_of_its_reason(reason, code):
    task = replace(build_task(), reason=reason)
    assert reload(keys.task_desired(task.id), task) == replace(task, reason_code=code)


def test_only_a_replaced_run_gets_a_code():
    messages = ("replaced by run 2", "stopped by a user")
    runs = tuple(Run(number=1, state=RunState.STOPPED, message=message) for message in messages)
    history = reload(
        keys.runs("shop", "job"), RunHistory(namespace="shop", workload="job", workload_uid="u", runs=runs)
    )
    assert history.runs == (replace(runs[0], reason_code="run-replaced"), runs[1])


@pytest.mark.parametrize("field", ["backup", "verification", "pruning"])
@pytest.mark.parametrize(
    ("operation", "code"),
    [
        (BackupOperation(error="the repositories of target nas are not at /mnt"), "target-data-missing"),
        (BackupOperation(error=LIMIT), "backup-limit"),
        (BackupOperation(error=LIMIT, failing_since_ms=5), ""),
        (BackupOperation(error="the disk is full"), ""),
    ],
)
def test_a_backup_operation_gets_the_code_of_its_error(field, operation, code):
    stored = BackupRepository(namespace="shop", id="r1", volume="db", target="nas", **{field: operation})
    expected = replace(stored, **{field: replace(operation, reason_code=code)})
    assert reload(keys.backup_repository("shop", "r1"), stored) == expected


@pytest.mark.parametrize(
    "record",
    [
        build_report("exited with code 1", "a-later-code"),
        replace(build_task(), reason="stopped by a user", reason_code="a-later-code"),
        RunHistory(
            namespace="shop",
            workload="job",
            workload_uid="u",
            runs=(Run(number=1, message="replaced by run 2", reason_code="x"),),
        ),
        BackupRepository(
            namespace="shop", id="r1", volume="db", target="nas", backup=BackupOperation(error=LIMIT, reason_code="x")
        ),
    ],
)
def test_a_record_with_a_code_is_not_copied(record):
    assert migrate(record) is record


def test_the_state_digest_covers_the_stored_bytes():
    key, stored = keys.task_observed("t1"), encode_record(build_report("exited with code 1"))
    entry = _decode(KeyValue(key=key, value=stored, create_revision=1, mod_revision=2))
    assert entry.record.reason_code == "exited"
    assert entry.fingerprint == fingerprint(key, stored, 1, 2)
