"""Which writes and database connections count as the progress of a migration, and for how long."""

import pytest

from cloudless.core.model import Probe, ProbeKind
from cloudless.core.tasks.migration_progress import (
    Check,
    Connection,
    ProgressTracker,
    Sample,
    TcpCounters,
    Write,
    is_data_file,
    list_database_ports,
)
from cloudless.core.tasks.probes import measure_grant_s

LETTERS = {"NONE": ".", "MEASURING": "?", "GRANTED": "g", "VOLUME": "V", "DATABASE": "D"}


def follow(seconds, *, writes=None, connection=None, listens=True, checks=(), age_s=0, granted_s=0, is_server=True):
    """Take a sample every second, and return one letter for each result."""
    tracker, letters = ProgressTracker(-age_s, 0, is_server=is_server), ""
    for now_s in range(1, seconds + 1):
        written = [Write(path, size, now_s - 0.5) for path, size in (writes(now_s) if writes else ())]
        sample = Sample(now_s, written, [connection(now_s)] if connection else [], listens)
        letters += LETTERS[tracker.update(sample, checks, granted_s).value]
    return letters


def connect(sent_s, received_s, *, sent=5, received=5, size=100, ack_s=None, has_replied=False, inode=1, port=5432):
    ack_s = received_s if ack_s is None else ack_s
    return Connection(inode, port, TcpCounters(sent, received, sent * size, sent_s, received_s, ack_s, has_replied))


def query_every_second(size):
    return lambda now_s: connect(now_s - 0.5, now_s - 0.49, sent=now_s, received=now_s, size=size)


@pytest.mark.parametrize(
    "path", ["/d/ghost.db", "/d/app.db-wal", "/d/blog.db", "/d/catalog", "/d/000012.log", "/d/ib_logfile0", "/d/a.csv"]
)
def test_data_files(path):
    assert is_data_file(path)


@pytest.mark.parametrize(
    "path",
    ["/d/x.log", "/d/x.log.1", "/d/log", "/d/log.txt", "/d/access_log", "/d/logs/a.json", "/d/a.pid", "/d/sess_1f"],
)
def test_logs_and_bookkeeping_files(path):
    assert not is_data_file(path)


@pytest.mark.parametrize(
    ("writes", "expected"),
    [
        (lambda now_s: [("/d/app.db", 8192)], "V"),
        (lambda now_s: [("/d/rows", 10 * now_s)], "V"),
        (lambda now_s: [(f"/d/row-{now_s}", 10)], "V"),
        (lambda now_s: [("/d/app.log", 8192 * now_s)], "."),
        (lambda now_s: [("/d/counter", len(str(now_s)))], "."),
    ],
)
def test_only_writes_of_data_count(writes, expected):
    assert set(follow(30, writes=writes)[3:]) == {expected}


def test_the_quiet_period_grows_with_the_work_up_to_a_limit():
    def count_quiet_s(worked_s):
        letters = follow(worked_s + 700, writes=lambda now_s: [("/d/app.db", 8192)] * (now_s <= worked_s))
        return letters.count("V") - worked_s + 1

    assert [count_quiet_s(worked_s) for worked_s in (1, 21, 780)] == [15, 75, 600]


@pytest.mark.parametrize(
    ("connection", "expected"),
    [
        pytest.param(lambda _: connect(0.2, 0.1), "D", id="pending"),
        pytest.param(lambda _: connect(0.1, 0.1, ack_s=0.14), "D", id="pending with a delayed ACK"),
        pytest.param(lambda _: connect(0.1, 0.1, has_replied=True), "D", id="pending after a slow statement"),
        pytest.param(query_every_second(100), "D", id="traffic"),
        pytest.param(lambda _: connect(0.1, 0.2), ".", id="idle"),
        pytest.param(lambda _: connect(0.1, 0.1), ".", id="idle after a quick response"),
        pytest.param(lambda _: connect(0.1, 0.1, received=9, has_replied=True), ".", id="idle after a large response"),
        pytest.param(query_every_second(14), ".", id="pings"),
        pytest.param(lambda now_s: connect(now_s // 10 * 10, -1, port=27017), ".", id="MongoDB's monitor"),
    ],
)
def test_the_connections_of_a_task_that_listens(connection, expected):
    assert set(follow(30, connection=connection)[3:]) == {expected}


def test_an_open_connection_counts_until_the_task_listens():
    def unreadable(_):
        return Connection(1, 5432, None)

    assert follow(6, connection=unreadable, listens=False) == "?DDDDD"
    assert follow(6, connection=unreadable) == "??...."
    assert follow(6, connection=unreadable, listens=False, is_server=False) == "??...."


def test_a_reconnect_loop_does_not_count():
    assert follow(6, connection=lambda now_s: connect(now_s, now_s, inode=now_s), listens=False) == "??...."


def test_the_work_of_a_health_check_does_not_count():
    checks = [Check(now_s - 0.6, now_s - 0.4, False) for now_s in range(10)]
    work = {"connection": query_every_second(100), "writes": lambda _: [("/d/app.db", 8192)]}
    assert follow(6, checks=checks, **work) == "??...."
    assert follow(6, checks=[Check(0.1, 5.1, True)], connection=lambda _: connect(0.2, 0.1)) == "??...."


def test_a_check_does_not_hide_a_migration():
    assert follow(3, checks=[Check(0.1, 0.3, False)], connection=lambda _: connect(0.2, 0.1)) == "DDD"
    assert follow(3, checks=[Check(-1, 30, True)], writes=lambda _: [("/d/app.db", 8192)]) == "VVV"


def test_granted_time_is_reported():
    probe = Probe(kind=ProbeKind.EXEC, initial_delay_s=1, start_period_s=180, period_s=60, failure_threshold=5)
    assert (measure_grant_s(probe), measure_grant_s(probe, 10)) == (481, 531)
    assert follow(8, granted_s=6) == "??ggg..."


def test_an_adopted_task_may_be_in_a_quiet_period():
    assert follow(130, age_s=400) == "?" * 119 + "." * 11
    assert set(follow(500, age_s=400, writes=lambda now_s: [("/d/app.db", 8192)] * (now_s == 1))) == {"V"}


def test_variables_name_further_database_ports():
    env = {"DATABASE_URL": "postgresql://a:1@db:5544/a", "DB_PORT": "3307", "PORT": "80", "REDIS": "redis://r:6379"}
    assert list_database_ports(env) - list_database_ports({}) == {5544, 3307}


def test_a_request_in_the_same_tick_as_the_handshake_is_pending():
    assert follow(30, connection=lambda now_s: connect(0.1, 0.1, sent=1, received=0)).endswith("D")
