"""What `backup enable` reports about methods, downloads and the test of a dump."""

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.transport import rpc_catalog as rpc
from tests.unit.cli.command_tree import start_coordinator
from tests.unit.cli.volume_backups_fixtures import answer

DUMP = {"method": "postgresql", "captured_at_ms": 5}
VERIFIED = DUMP | {"verified_at_ms": 6, "verified_on": "n2"}


@pytest.fixture
def coordinator():
    coordinator = start_coordinator()
    volume = {"name": "data", "target": "offsite", "repository_id": "r", "method": "postgresql", "size_bytes": 10**9}
    volume |= {"monthly_download_bytes": 5 * 10**9, "needs_test_restore": True}
    answer(coordinator, rpc.ENABLE_VOLUME_BACKUPS, volumes=[volume])
    answer(coordinator, rpc.REVEAL_RECOVERY_KEY)
    answer(coordinator, rpc.LIST_BACKUP_TARGETS, targets=[{"name": "offsite"}])
    yield coordinator
    coordinator.stop()


def run_enable(coordinator, *options):
    return CliRunner().invoke(cli, ["-c", coordinator.address, "backup", "enable", "data", *options])


def test_no_wait_leaves_the_dump_untested(coordinator):
    result = run_enable(coordinator, "--no-wait")
    assert "method postgresql, 1.0 GB" in result.stdout
    assert "about 5.0 GB per month" in result.stdout
    assert "has not been tested yet" in result.stderr


@pytest.mark.parametrize(
    ("repository", "message", "fails"),
    [
        ({"snapshots": [VERIFIED]}, "restored and checked on node n2", False),
        ({"snapshots": [VERIFIED | {"verified_by_reading": True}]}, "has not been restored", False),
        ({"backup": {"error": "no login"}}, "no login", True),
        ({"snapshots": [DUMP], "verification": {"error": "bad SQL", "finished_at_ms": 6}}, "bad SQL", True),
        ({"snapshots": [DUMP], "verification": {"error": "outdated", "finished_at_ms": 4}}, "timed out", True),
        ({"snapshots": [VERIFIED], "backup": {"requested": 1, "error": "outdated"}}, "timed out", True),
    ],
)
def test_the_command_exits_with_the_result_of_the_test(coordinator, repository, message, fails):
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": {"id": "r", **repository}}])
    result = run_enable(coordinator, "--wait-timeout", "0")
    assert (message in result.stderr, bool(result.exit_code)) == (True, fails), result.output


def run_backup(coordinator, command):
    return CliRunner().invoke(cli, ["-c", coordinator.address, "backup", command]).output


def test_a_default_backup_that_was_only_read_is_marked(coordinator):
    snapshot = VERIFIED | {"verified_by_reading": True, "is_default": True}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": {"id": "r", "snapshots": [snapshot]}}])
    assert "VERIFIED (read): all data was read, but there was no test restore." in run_backup(coordinator, "list")


def test_only_the_list_refers_to_the_status_before_the_first_backup(coordinator):
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, pending_volumes=[{"name": "data", "target": "offsite"}])
    assert "no backup has finished yet; run `cloudless backup status`" in run_backup(coordinator, "list")
    assert "no backup has finished yet\n" in run_backup(coordinator, "status")
