"""The agent's journal: what is read back equals what was written, and damage costs one entry at most."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Iterator
from dataclasses import fields, replace
from pathlib import Path

import pytest

from cloudless.agent.config import AgentLimits
from cloudless.agent.coordinators.assignments import AssignmentGate, Cursor, MessageRejected
from cloudless.agent.state.data_dir_lock import lock_data_dir
from cloudless.agent.state.journal import AgentState, Journal
from cloudless.agent.tasks.port_allocator import is_free, resolve_ports
from cloudless.agent.tasks.report_buffer import Outbox, ReportBuffer
from cloudless.core.cluster.seeds.address_cache import KnownCoordinator
from cloudless.core.identity.trusted_coordinators import EnrolledCoordinators
from cloudless.core.model import IdentityRecord, Port, Role, TaskObserved, TaskState
from cloudless.core.tasks.disconnect_timeout import LastContact
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import DataDirLocked, PortTaken
from cloudless.rpc.v1.agent_pb2 import Assignments
from tests.unit.agent.journal_fixtures import build_local

pytestmark = pytest.mark.any_user

COMPLETE, INCREMENTAL = Assignments.COMPLETE, Assignments.INCREMENTAL


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[Journal]:
    journal = Journal(tmp_path, threads_max=1)
    yield journal
    journal.close()


async def test_every_field_comes_back(journal: Journal) -> None:
    task = build_local()
    default = LocalTask(desired=task.desired)
    unset = [f.name for f in fields(LocalTask) if getattr(task, f.name) == getattr(default, f.name)]
    assert unset == ["desired", "note", "attempt_started_s"], "the last two are found out anew"
    head = AgentState(
        cluster_id="c", term_seen=1, revision_seen=2, incarnation=3, coordinators=(KnownCoordinator("c1", "a:1", 7),),
        agent_id="a", last_contact=LastContact(4.5, "boot"),
        enrolled=EnrolledCoordinators(8, (IdentityRecord(name="c1", role=Role.COORDINATOR, revoked_at_ms=1),)),
    )  # fmt: skip
    await journal.save(task)
    await journal.save_head(head)
    assert await journal.load() == (head, (task,))
    await journal.delete("t1")
    await journal.delete("t1")
    assert await journal.load() == (head, ())


async def test_a_truncated_entry_is_quarantined_and_the_other_entries_are_read(
    journal: Journal, tmp_path: Path
) -> None:
    await journal.save(build_local("t1"))
    await journal.save(build_local("t2"))
    path = tmp_path / "journal" / "t1"
    whole = path.read_bytes()
    for length in range(len(whole)):
        path.write_bytes(whole[:length])
        assert await journal.load() == (AgentState(), (build_local("t2"),))
        assert (tmp_path / "quarantine" / "t1").read_bytes() == whole[:length]
        assert not path.exists()


async def test_the_rest_of_a_write_that_was_cut_off_is_cleared_away(journal: Journal, tmp_path: Path) -> None:
    await journal.save(build_local())
    leftover = tmp_path / "journal" / ".t1.tmp"
    leftover.write_bytes(b"half")
    assert await journal.load() == (AgentState(), (build_local(),))
    assert not leftover.exists()


async def test_an_entry_under_another_tasks_name_is_quarantined(journal: Journal, tmp_path: Path) -> None:
    await journal.save(build_local("t1"))
    (tmp_path / "journal" / "t1").rename(tmp_path / "journal" / "t9")
    assert (await journal.load())[1] == ()


async def test_a_damaged_head_costs_what_was_seen_not_the_tasks(journal: Journal, tmp_path: Path) -> None:
    await journal.save(build_local())
    (tmp_path / "head").write_bytes(b"garbage")
    assert await journal.load() == (AgentState(), (build_local(),))


async def test_writes_of_the_head_do_not_overlap_even_if_a_writer_is_canceled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    journal = Journal(tmp_path, threads_max=2)
    begun, go_on, sync = threading.Event(), threading.Event(), os.fsync

    def sync_slowly_once(handle: int) -> None:
        if not begun.is_set():
            begun.set()
            go_on.wait()
        sync(handle)

    monkeypatch.setattr(os, "fsync", sync_slowly_once)
    first = asyncio.create_task(journal.save_head(AgentState(cluster_id="first")))
    await asyncio.to_thread(begun.wait)
    first.cancel()
    await asyncio.gather(first, return_exceptions=True)
    second = asyncio.create_task(journal.save_head(AgentState(cluster_id="second")))
    await journal.save(build_local())  # asked for later, done earlier
    assert not second.done()
    go_on.set()
    await second
    assert (await journal.load())[0] == AgentState(cluster_id="second")
    journal.close()


def build_gate(journal: Journal) -> AssignmentGate:
    return AssignmentGate(AgentState(cluster_id="c1", term_seen=5, revision_seen=50), journal, "n1")


@pytest.mark.parametrize(
    ("kind", "sequence", "term", "revision", "refused"),
    [
        (COMPLETE, 1, 5, 50, ""),
        (COMPLETE, 7, 6, 51, ""),
        (INCREMENTAL, 4, 5, 50, ""),
        (INCREMENTAL, 5, 5, 51, "sequence-gap"),
        (INCREMENTAL, 3, 5, 51, "sequence-gap"),
        (COMPLETE, 1, 4, 60, "stale-term"),
        (COMPLETE, 1, 5, 49, "stale-revision"),
        (INCREMENTAL, 4, 5, 49, "stale-revision"),
        (Assignments.KIND_UNSPECIFIED, 4, 5, 50, "unknown-kind"),
    ],
)
def test_the_gate_lets_nothing_older_or_out_of_order_through(
    journal: Journal, kind: Assignments.Kind.ValueType, sequence: int, term: int, revision: int, refused: str
) -> None:
    message = Assignments(kind=kind, sequence=sequence, term=term, revision=revision)
    cursor = Cursor(next_sequence=4)
    if not refused:
        build_gate(journal).check(message, cursor)
        assert cursor.next_sequence == sequence + 1
        return
    with pytest.raises(MessageRejected) as caught:
        build_gate(journal).check(message, cursor)
    assert caught.value.kind == refused


def test_a_change_before_any_complete_list_is_refused(journal: Journal) -> None:
    with pytest.raises(MessageRejected):
        build_gate(journal).check(Assignments(kind=INCREMENTAL, sequence=0, term=5, revision=50), Cursor())


def test_an_agent_of_no_cluster_joins_any_and_of_one_no_other(journal: Journal) -> None:
    AssignmentGate(AgentState(), journal, "n1").check_cluster("c9")
    build_gate(journal).check_cluster("c1")
    with pytest.raises(MessageRejected):
        build_gate(journal).check_cluster("c9")


def build_report(sequence: int, task_id: str = "t1") -> TaskObserved:
    return TaskObserved(task_id=task_id, node_id="n1", sequence=sequence, state=TaskState.RUNNING)


def test_only_the_newest_report_is_sent_and_again_only_unacknowledged_and_after_a_while() -> None:
    book = ReportBuffer()
    outbox = Outbox(book, resend_s=2.0)
    for sequence in range(1, 201):
        book.put(build_report(sequence))
    assert outbox.take_due(0.0, 10) == [build_report(200)]
    assert outbox.take_due(1.9, 10) == []
    assert outbox.take_due(2.0, 10) == [build_report(200)]
    assert outbox.resent == 1
    book.acknowledge("t1", 199)
    assert outbox.take_due(9.0, 10) != []
    book.acknowledge("t1", 200)
    assert outbox.take_due(99.0, 10) == []
    assert outbox.take_all(99.0) == [build_report(200)]


def test_a_message_holds_a_bounded_number_of_reports_and_none_is_left_out() -> None:
    book = ReportBuffer()
    outbox = Outbox(book, resend_s=2.0)
    for number in range(25):
        book.put(build_report(1, f"t{number}"))
    sizes = [len(outbox.take_due(0.0, 10)) for _ in range(4)]
    assert sizes == [10, 10, 5, 0]


def test_ports_are_kept_chosen_or_refused_by_name(monkeypatch: pytest.MonkeyPatch) -> None:
    import socket

    limits = AgentLimits()
    chosen = resolve_ports((Port(name="a"), Port(name="b")), {}, (), limits)
    assert len({*chosen.values()}) == 2
    assert all(is_free(number) for number in chosen.values())
    assert resolve_ports((Port(name="a"),), chosen, (), limits) == {"a": chosen["a"]}
    assert resolve_ports((Port(name="a"),), chosen, {chosen["a"]}, limits) != {"a": chosen["a"]}
    with socket.create_server(("127.0.0.1", 0)) as server:
        busy = server.getsockname()[1]
        assert resolve_ports((Port(name="a"),), {"a": busy}, (), limits)["a"] != busy
        with pytest.raises(PortTaken, match=f"host port {busy} is already in use .* for task port a "):
            resolve_ports((Port(name="a", host_port=busy),), {}, (), limits)
    with pytest.raises(PortTaken, match="cannot find a free host port"):
        resolve_ports((Port(name="a"),), {}, range(65536), replace(limits, port_tries_max=3))


def test_two_agents_on_one_host_do_not_choose_the_same_port(monkeypatch):
    ports = (Port(name="a"),)
    number = resolve_ports(ports, {}, (), AgentLimits())["a"]
    monkeypatch.setattr("cloudless.agent.tasks.port_allocator._reservations", {})  # as in another process
    with pytest.raises(PortTaken):
        resolve_ports(ports, {}, (), AgentLimits(port_lowest=number, port_highest=number))


def test_a_data_directory_has_one_owner(tmp_path: Path) -> None:
    import os

    lock = lock_data_dir(tmp_path / "data")
    with pytest.raises(DataDirLocked, match=f"pid {os.getpid()}"):
        lock_data_dir(tmp_path / "data")
    os.close(lock)
    os.close(lock_data_dir(tmp_path / "data"))
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o711


@pytest.mark.root
def test_the_way_through_a_directory_made_for_its_owner_alone_is_opened(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    os.close(lock_data_dir(tmp_path))
    assert tmp_path.stat().st_mode & 0o777 == 0o711
