"""The backups and the protection of three ordinary projects on one server fit a terminal with 80 columns."""

import os
import pty
import shlex
import subprocess
import sys
import termios
import time
from contextlib import suppress
from dataclasses import asdict

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.core.text.folder_names import build_folder_name
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.protect_fixtures import cluster as cluster
from tests.unit.core.protection.project import Project

pytestmark = pytest.mark.extended

COLUMNS = 80
NOW_MS = int(time.time() * 1000)
CONTENT, NATS_DATA = (build_folder_name(path, is_file=False) for path in ("content", "nats-data"))
VOLUMES = [("bakery", "db"), ("bakery", "media"), ("blog", CONTENT), ("fleet", NATS_DATA)]
NODE = "ubuntu-2gb-fsn1-1"
URL = "sftp://backup@storage.example.com/srv/backups/agency"
RETENTION = {"keep_last": 3, "keep_daily": 7, "keep_weekly": 4, "keep_monthly": 6}


def build_repository(namespace, volume, target, state):
    is_default = target.startswith("node:")
    backup = {"id": "0123abcd", "captured_at_ms": NOW_MS - 750_000, "size_bytes": 206_400_000, "is_default": is_default}
    verified = backup | {"verified_at_ms": NOW_MS - 700_000, "verified_by_reading": is_default}
    repository = {"namespace": namespace, "volume": volume, "target": target, "id": "r"}
    repository["snapshots"] = [backup, verified]
    if state != "ACTIVE":
        return {"repository": repository | {"expires_at_ms": NOW_MS + 1_000_000}, "state": state}
    info = {"repository": repository, "state": state, "schedule": "0 * * * *", "next_backup_at_ms": NOW_MS + 1_000_000}
    if volume == "media":
        info |= {"schedule": "0 3 * * *", "schedule_reason": "its last backup took more than a minute to upload"}
    return info


def set_backups(cluster, *states):
    """Give each volume a repository for each pair of a target and a state."""
    has_target = ("offsite", "ACTIVE") in states
    policy = {"enabled": True, "is_default": not has_target, "hourly": True, "schedule": "0 3 * * *", **RETENTION}
    recovery = {
        "target": "offsite",
        "recoverable": "PARTLY",
        "recovery_point_ms": NOW_MS - 750_000,
        "state_saved_at_ms": NOW_MS - 750_000,
        "notes": [f"volume fleet/{NATS_DATA} was created after the last state backup, so a recovery would omit it"],
    }
    cluster.responses["LIST_VOLUME_BACKUPS"] = rpc.LIST_VOLUME_BACKUPS.response(
        repositories=[build_repository(*volume, *state) for volume in VOLUMES for state in states],
        policies=[{"namespace": namespace, **policy} for namespace in dict(VOLUMES)],
        recovery=[recovery] * has_target,
    )


@pytest.fixture
def agency(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    summary = Project().add_database().back_up(URL).summarize(["h1"])
    cluster.responses["CHECK_PROTECTION"] = rpc.CHECK_PROTECTION.response(**asdict(summary) | {"upload": "stored"})
    cluster.responses["PROTECT_PROJECT"] = rpc.PROTECT_PROJECT.response(
        target="offsite",
        obstacle=summary.unprotected[0],
        backup_volumes=[CONTENT],
        backup_schedules={CONTENT: "once an hour"},
        is_first_run=True,
    )
    cluster.responses["LIST_BACKUP_TARGETS"].targets.add(name="offsite", url=URL, is_default=True)
    cluster.responses["LIST_VOLUMES"] = rpc.LIST_VOLUMES.response(
        volumes=[
            {"namespace": namespace, "name": name, "state": "IN_USE", "node_id": NODE, "task_ids": ["web-0-a1b2c3d4"]}
            for namespace, name in VOLUMES
        ]
    )
    set_backups(cluster, ("offsite", "ACTIVE"))
    return cluster


def run_in_terminal(cluster, line):
    """Return the output without the progress lines that were overwritten."""
    reader, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (24, COLUMNS))
    command = [sys.executable, "-m", "cloudless.cli.main", "--coordinator", cluster.fake.address, *line.split()]
    environment = os.environ | {"COLUMNS": str(COLUMNS), "NO_COLOR": "1"}
    with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal, env=environment):
        os.close(terminal)
        output = b""
        with suppress(OSError):  # The command has exited.
            while chunk := os.read(reader, 65_536):
                output += chunk
    os.close(reader)
    return "\n".join(row.rpartition("\r\x1b[K")[2] for row in output.decode().split("\r\n"))


def assert_readable(output, *facts):
    print(output)
    assert [line for line in output.splitlines() if len(line) > COLUMNS] == []
    assert "dir-" not in output
    for fact in facts:
        assert fact in " ".join(output.split())


@pytest.mark.parametrize(
    ("states", "status"),
    [
        ([(f"node:{NODE}", "ACTIVE")], "ok"),
        ([(f"node:{NODE}", "DISABLED"), ("offsite", "ACTIVE")], "OLD-TARGET backups start to expire"),
        ([("offsite", "REPLACED"), ("offsite", "ACTIVE")], "REPLACED"),
    ],
)
def test_the_backups_fit(agency, states, status):
    set_backups(agency, *states)
    assert_readable(run_in_terminal(agency, "backup list"), "blog/./content 0123abcd", "UNVERIFIED")
    assert_readable(run_in_terminal(agency, "backup status"), "fleet/./nats-data", status, "6 monthly")


def test_the_volumes_fit(agency):
    assert_readable(run_in_terminal(agency, "volume list"), f"fleet ./nats-data IN_USE {NODE}")


@pytest.mark.parametrize(
    ("options", "facts"),
    [
        ("--dry-run", ["verify these volumes now: ./content", "Nothing was changed"]),
        ("--check", ["Remaining risks:", "To recover on new hosts"]),
        ("-y", ["Remaining risks:", "To recover on new hosts", "Next: store the key"]),
    ],
)
def test_protect_fits(agency, options, facts):
    assert_readable(run_in_terminal(agency, f"protect blog {options}"), *facts)


def test_a_shell_reads_the_wrapped_recovery_command_like_the_redirected_one(agency):
    wrapped = run_in_terminal(agency, "protect blog --check").partition("key):\n")[2]
    redirected = run(agency.fake, "protect", "blog", "--check").stderr.splitlines()[-1]
    assert shlex.split(wrapped.replace("\\\n", "")) == shlex.split(redirected)
    assert f"cloudless cluster create --restore {URL} --key-file KEY_FILE" in redirected


def test_the_wide_status_has_the_details(agency):
    words = run_in_terminal(agency, "backup status -o wide").split()
    assert {"STATE-AGE", "BACKUPS", "NEXT", "VERIFIED", "SCHEDULE", "VERIFY-EVERY"} <= set(words)
