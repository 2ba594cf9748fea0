"""The `backup` commands and `volume export`, against a scripted coordinator."""

import gzip
import hashlib
import json
from contextlib import nullcontext
from itertools import islice

import pytest

from cloudless.cli.machines import key_replacement
from cloudless.cli.options.volume_backups import select_time_ms
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.core.backups.volumes.policies import KEPT_BACKUPS_MAX
from cloudless.errors import Denied
from tests.unit.cli.option_effects_fixtures import sent
from tests.unit.cli.volume_backups_fixtures import S3, answer, restoring
from tests.unit.cli.volume_backups_fixtures import coordinator as coordinator
from tests.unit.cli.volume_backups_fixtures import run as run
from tests.unit.cli.volume_backups_fixtures import terminal as terminal


def list_requests(coordinator):
    """Omit the request for the status that precedes the first change."""
    return [request for request in coordinator.requests if not isinstance(request, rpc.GET_STATUS.request)]


def test_a_target_gets_its_credentials_from_the_environment(coordinator, run, tmp_path):
    answer(coordinator, rpc.SET_BACKUP_TARGET, recovery_key_pending=True)
    answer(coordinator, rpc.REVEAL_RECOVERY_KEY, recovery_key="KEY")
    pruning = {f"PRUNE_{name}": "pruner" for name in S3}
    result = run("backup target add offsite s3://bucket -o json --save-key key", **S3, **pruning, AWS_REGION="north")
    (request,) = sent(coordinator, rpc.SET_BACKUP_TARGET)
    assert (request.credentials.s3_secret_access_key, request.s3_region) == ("secret", "north")
    assert request.pruning_credentials.s3_access_key_id == "pruner"
    assert json.loads(result.stdout) == {"kind": "backup-target", "name": "offsite", "done": "configured"}
    assert (tmp_path / "key").read_text() == sent(coordinator, rpc.CONFIRM_RECOVERY_KEY)[0].recovery_key + "\n"


def test_the_recovery_key_is_confirmed_only_after_its_delivery(coordinator, run, tmp_path):
    answer(coordinator, rpc.ENABLE_VOLUME_BACKUPS, recovery_key_pending=True)
    coordinator.answer(rpc.REVEAL_RECOVERY_KEY, Denied("not an admin"))
    assert "cloudless backup key" in run("backup enable --all").stderr
    answer(coordinator, rpc.REVEAL_RECOVERY_KEY, recovery_key="KEY")
    assert "--save-key" in run("backup enable --all -o name").stderr
    (tmp_path / "taken").write_text("another key")
    assert run("backup enable --all --save-key taken").exit_code != 0
    assert not sent(coordinator, rpc.CONFIRM_RECOVERY_KEY)
    assert "KEY" not in run("backup key --save-key key").output
    assert ((tmp_path / "key").read_text(), (tmp_path / "key").stat().st_mode & 0o777) == ("KEY\n", 0o600)
    assert sent(coordinator, rpc.CONFIRM_RECOVERY_KEY)


@pytest.mark.parametrize("key", ["", "KEY"], ids=["no key yet", "pending key"])
@pytest.mark.parametrize("line", ["target add t /backups", "enable --all", "enable --all -o json"])
def test_an_undelivered_key_requires_a_file_without_a_terminal(coordinator, run, line, key):
    answer(coordinator, rpc.REVEAL_RECOVERY_KEY, recovery_key=key, is_missing=not key)
    result = run(f"backup {line}")
    assert (result.exit_code, "--save-key" in result.stderr, "KEY" in result.output) == (2, True, False)
    assert not any(sent(coordinator, method) for method in (rpc.SET_BACKUP_TARGET, rpc.ENABLE_VOLUME_BACKUPS))


def test_a_saved_key_needs_no_file_after_the_last_target_is_deleted(coordinator, run):
    answer(coordinator, rpc.LIST_BACKUP_TARGETS)
    answer(coordinator, rpc.SET_BACKUP_TARGET)
    assert run("backup target add t /backups").exit_code == 0


def test_a_terminal_gets_the_key(coordinator, run, monkeypatch):
    monkeypatch.setattr("cloudless.cli.options.volume_names.is_attended", lambda: True)
    answer(coordinator, rpc.SET_BACKUP_TARGET, recovery_key_pending=True)
    answer(coordinator, rpc.REVEAL_RECOVERY_KEY, recovery_key="KEY")
    assert "Recovery key: KEY" in run("backup target add t /backups").stdout
    assert sent(coordinator, rpc.CONFIRM_RECOVERY_KEY)


def test_the_key_command_prints_to_a_pipe_but_not_as_json(coordinator, run):
    answer(coordinator, rpc.REVEAL_RECOVERY_KEY, recovery_key="KEY")
    assert (run("backup key -o json").exit_code, coordinator.requests) == (2, [])
    assert run("backup key").stdout == "KEY\n"
    assert sent(coordinator, rpc.CONFIRM_RECOVERY_KEY)


@pytest.mark.parametrize("line", ["target delete t", "restore data", "restore data --undo", "delete data --damaged"])
def test_a_question_without_a_terminal_stops_the_command(coordinator, run, line):
    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, volumes=[restoring()])
    answer(coordinator, rpc.UNDO_VOLUME_RESTORE, volumes=[restoring("UNDOING")])
    result = run(f"backup {line}", "y\n")
    assert (result.exit_code, "--yes" in result.stderr) == (5, True)
    assert all(request.dry_run for request in list_requests(coordinator))


def test_enable_sends_only_the_given_settings_and_lists_uncovered_data(coordinator, run):
    answer(coordinator, rpc.ENABLE_VOLUME_BACKUPS, uncovered=[{"subject": "bind mount /srv"}])
    result = run(
        """backup enable db --keep-daily 0 --dump-command 'a | b' --check-command '' --restore-command '["c"]'"""
    )
    (request,) = sent(coordinator, rpc.ENABLE_VOLUME_BACKUPS)
    assert list(map(request.HasField, ("keep_daily", "check_command", "schedule"))) == [True, True, False]
    assert (request.dump_command.args, request.restore_command.args) == (["sh", "-c", "a | b"], ["c"])
    assert "bind mount /srv" in result.stdout
    assert "can hide a failed dump" in result.stderr


def test_the_help_states_the_retention_limit_that_the_cluster_enforces(run):
    assert f"add up to at most {KEPT_BACKUPS_MAX}." in " ".join(run("backup enable --help").stdout.split())


@pytest.mark.parametrize(
    "line",
    [
        "target add t s3://bucket",
        "target add t sftp://host.invalid/path",
        "target add t /backups --region north",
        "enable",
        "enable shop/",
        "enable data --keep-last 0",
        f"enable data --keep-daily {KEPT_BACKUPS_MAX + 1}",
        "key --replace",
        "key --leaked",
        "key --check key --replace --save-key new",
        "disable data --all",
        "disable data --host-path /srv",
        "disable --host-path ./db",
        "disable data --undo",
        "delete data",
        "restore data -y --as ''",
        "restore data -y --at ''",
        "restore data --at 2026-02-30",
        "restore data --at 1h --id abc",
        "restore data --as other/data",
        "restore data --cancel --as copy",
        "restore data --undo --cancel",
        "restore data --cancel --dry-run",
        "restore data --undo --id abc",
        "files data --at 1h --id abc",
        "download data --id '' -f file",
    ],
)
def test_invalid_arguments_send_no_request(coordinator, run, line):
    assert (run(f"backup {line}").exit_code, coordinator.requests) == (2, [])


@pytest.mark.parametrize(
    ("text", "expected_ms"),
    [
        ("1970-01-01T00:00:05Z", 5_999),
        ("1970-01-01 01:01+01:00", 119_999),
        ("1970-01-01", 86_399_999),
        ("1m30s", 10_000),
        ("1970-01-01T00:00:05.053121Z", 5_052),
    ],
)
def test_a_time_includes_its_last_unit(text, expected_ms):
    assert select_time_ms(text, now_ms=100_000) == expected_ms


@pytest.mark.parametrize(("fraction", "expected"), [("", (5_999, 0)), (".053121", (5_053, 878)), (".0", (5_000, 999))])
def test_a_restore_ends_at_the_given_fraction_and_warns_once(coordinator, run, fraction, expected):
    volumes = [
        {"namespace": "default", "name": "data", "state": "FREE", "restore": {"phase": "RESTORE_PHASE_COMPLETED"}}
    ]
    answer(
        coordinator, rpc.RESTORE_VOLUME_BACKUP, volumes=volumes, warnings=["old password"], mismatches=["old password"]
    )
    answer(coordinator, rpc.LIST_WORKLOADS)
    result = run(f"backup restore data --at '1970-01-01 01:00:05{fraction}+01' -y --wait")
    (request,) = sent(coordinator, rpc.RESTORE_VOLUME_BACKUP)
    assert (request.at_ms, request.excluded_us, result.stderr.count("old password")) == (*expected, 1)


@pytest.mark.parametrize("error", ["", "the target is full"])
@pytest.mark.usefixtures("_print_every_wait")
def test_run_waits_for_the_result_of_its_own_request(coordinator, run, error):
    answer(coordinator, rpc.RUN_VOLUME_BACKUP, request_number=2)
    states = [{"completed": 1, "error": "earlier", "phase": "uploading"}, {"completed": 2, "error": error}]
    infos = ({"repository": {"backup": state, "snapshots": [{"id": "abc"}]}} for state in states)
    coordinator.answer(
        rpc.LIST_VOLUME_BACKUPS, lambda _: rpc.LIST_VOLUME_BACKUPS.response(repositories=islice(infos, 1))
    )
    result = run("backup run data")
    assert (result.exit_code == 0, "abc" in result.stdout) == (not error, not error)
    assert all(text in result.stderr for text in ("uploading", error))


@pytest.mark.usefixtures("terminal")
def test_restore_uses_exactly_the_confirmed_backup(coordinator, run):
    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, volumes=[restoring()], order="o")
    assert run("backup restore data", "n\n").exit_code == 130
    assert run("backup restore data --at 1h --no-wait", "y\n").exit_code == 0
    assert [(request.id, request.at_ms) for request in list_requests(coordinator) if not request.dry_run] == [
        ("abc", 0)
    ]


@pytest.mark.parametrize(
    ("volumes", "succeeds", "message"),
    [
        ([restoring("COMPLETED", displaced_id="old")], True, "backup restore data --undo`"),
        ([restoring("FAILED", message="bad pack")], False, "bad pack"),
        ([restoring("COMPLETED", order="another")], False, "was canceled"),
    ],
)
def test_restore_reports_its_outcome(coordinator, run, volumes, succeeds, message):
    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, volumes=[restoring()], order="o")
    answer(coordinator, rpc.LIST_VOLUMES, volumes=volumes)
    answer(coordinator, rpc.GET_VOLUME, copies=[{"id": "old"}])
    result = run("backup restore data -y")
    assert (result.exit_code == 0, message in result.stderr) == (succeeds, True)


@pytest.mark.parametrize("flags", ["", "-y --wait", "--as copy", "--undo", "--undo -y --wait"])
@pytest.mark.parametrize(("unchanged", "text"), [(False, "will be replaced: db-0"), (True, "already in progress")])
def test_a_dry_run_only_shows_the_plan(coordinator, run, flags, unchanged, text):
    for method, phase in ((rpc.RESTORE_VOLUME_BACKUP, "DOWNLOADING"), (rpc.UNDO_VOLUME_RESTORE, "UNDOING")):
        volumes = [restoring(phase) | {"task_ids": ["db-0"]}]
        answer(coordinator, method, volumes=volumes, unchanged=unchanged, warnings=["skipped"])
    result = run(command := f"backup restore data --dry-run {flags}")
    assert (result.exit_code, text in result.stdout, "skipped" in result.stderr) == (0, True, True)
    document = json.loads(run(f"{command} -o json").stdout)
    assert (document["dryRun"], document["unchanged"], document["volumes"][0]["name"]) == (True, unchanged, "data")
    assert run(f"{command} -o name").stdout.endswith("/data\n")
    assert [request.dry_run for request in list_requests(coordinator)] == [True] * 3


@pytest.mark.usefixtures("terminal")
def test_an_undo_is_confirmed_and_reports_its_outcome(coordinator, run):
    answer(coordinator, rpc.UNDO_VOLUME_RESTORE, volumes=[restoring("UNDOING")], order="o")
    assert run("backup restore data --undo", "n\n").exit_code == 130
    assert [request.dry_run for request in list_requests(coordinator)] == [True]
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[restoring("UNDONE")])
    assert "now uses its data from before" in run("backup restore data --undo --wait", "y\n").stdout
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[restoring("COMPLETED", message="offline")])
    assert "was not undone: offline" in run("backup restore data --undo --wait -y").stderr


def test_a_download_compresses_only_directories_and_is_kept_only_if_complete(coordinator, run, tmp_path):
    part = rpc.DOWNLOAD_BACKUP_FILE.response
    content = [part(data=b"rows"), part(sha256=hashlib.sha256(b"rows").digest())]
    for is_directory, decode in ((True, gzip.decompress), (False, bytes)):
        coordinator.answer(rpc.DOWNLOAD_BACKUP_FILE, [part(summary={"is_directory": is_directory}), *content])
        assert run("backup download data caf\udce9 -f out.gz -y").exit_code == 0
        assert decode((tmp_path / "out.gz").read_bytes()) == b"rows"
    assert coordinator.requests[0].path == r"caf\xe9"
    assert run("backup download data -f out.gz").exit_code == 5
    coordinator.answer(rpc.DOWNLOAD_BACKUP_FILE, [part(summary={}), part(data=b"a"), part(data=b"b")])
    for name in ("out.gz", "out.new"):
        assert "incomplete" in run(f"backup download data -f {name} -y").stderr
    assert [path.read_bytes() for path in tmp_path.glob("*out*")] == [b"rows"]


def test_an_export_warns_if_redis_did_not_save(coordinator, run):
    part = rpc.EXPORT_VOLUME.response
    summary = part(summary={"warning": "Redis did not save"})
    coordinator.answer(rpc.EXPORT_VOLUME, [summary, part(sha256=hashlib.sha256().digest())])
    assert "may lack recent writes: Redis did not save" in run("volume export data -f -").stderr


def test_an_incomplete_export_never_replaces_a_file(coordinator, run, tmp_path):
    part = rpc.EXPORT_VOLUME.response
    coordinator.answer(rpc.EXPORT_VOLUME, [part(data=b"tar"), part(sha256=hashlib.sha256(b"tar").digest())])
    assert run("volume export data -f -").stdout == "tar"
    assert [run("volume export data -f data.tar.gz").exit_code for _ in range(2)] == [0, 5]
    for ending in ([], [part(sha256=b"wrong")]):
        coordinator.answer(rpc.EXPORT_VOLUME, [part(data=b"other"), *ending])
        assert "incomplete" in run("volume export data -f data.tar.gz -y").stderr
    assert [gzip.decompress(path.read_bytes()) for path in tmp_path.glob("*data*")] == [b"tar"]


def test_a_backup_is_not_a_plain_success_while_an_image_is_missing_from_the_target(coordinator, run):
    answer(coordinator, rpc.RUN_VOLUME_BACKUP)
    info = {"repository": {"snapshots": [{"id": "abc"}]}, "state": "ACTIVE", "target_warning": "image web is missing"}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[info])
    for command in ("run data --wait", "list", "status"):
        assert "image web is missing" in run(f"backup {command}").stderr
    assert json.loads(run("backup run data --wait -o json").stdout)["targetWarning"] == "image web is missing"


@pytest.mark.parametrize(
    ("state", "fields", "status"),
    [
        ("ACTIVE", {"damage": "lost pack", "damaged_at_ms": 1}, "ok"),
        ("ACTIVE", {"damage": "lost pack", "damaged_at_ms": 3}, "damaged"),
        ("ACTIVE", {"backup": {"error": "offline"}}, "backup failed"),
        ("REPLACED", {"backup": {"error": "offline"}}, "REPLACED"),
        ("LOST", {}, "storage lost"),
    ],
)
def test_the_status_shows_only_current_failures(coordinator, run, state, fields, status):
    repository = {"snapshots": [{"id": "abc", "verified_at_ms": 2}], **fields}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": repository, "state": state}])
    assert run("backup status").stdout.rstrip().endswith(status)


def test_a_key_file_from_a_windows_editor_is_normalized(coordinator, run, tmp_path):
    answer(coordinator, rpc.SET_BACKUP_TARGET)
    (tmp_path / "key").write_bytes("first \r\nlast".encode("utf-16"))
    run("backup target add offsite sftp://user@example.test/backups --ssh-key-file key")
    assert sent(coordinator, rpc.SET_BACKUP_TARGET)[0].credentials.ssh_private_key == "first\nlast\n"


def test_a_waiting_backup_shows_its_reason_and_the_previous_error(coordinator, run):
    answer(coordinator, rpc.RUN_VOLUME_BACKUP, request_number=1)
    repository = {"backup": {"error": "the dump failed"}, "pruning": {"phase": "pruning"}}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": repository}])
    text = run("backup run data --wait --wait-timeout 0.01").stderr
    assert (text.count("the dump failed"), "behind the pruning" in text) == (1, True)


def test_the_status_starts_with_the_recovery_point_and_what_is_missing(coordinator, run):
    recovery = {"target": "offsite", "recoverable": "PARTLY", "recovery_point_ms": 60_000, "notes": ["first", "second"]}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, recovery=[recovery])
    _, row, *notes = run("backup status").stdout.splitlines()[:4]
    assert row.split()[:3] == ["offsite", "partly", "1970-01-01T00:01:00Z"]
    assert notes == ["  offsite: first", "  offsite: second"]


def test_a_backup_waits_for_the_upload_of_images(coordinator, run):
    answer(coordinator, rpc.RUN_VOLUME_BACKUP)
    infos = [{"repository": {"snapshots": [{"id": "abc"}]}, "target_uploading": busy} for busy in (True, False)]
    coordinator.answer(
        rpc.LIST_VOLUME_BACKUPS,
        lambda _: rpc.LIST_VOLUME_BACKUPS.response(repositories=[infos.pop(0)] if infos else []),
    )
    assert run("backup run data --wait").exit_code == 0
    assert not infos


@pytest.fixture
def volumes(coordinator, tmp_path):
    """The volume names by namespace, in the directory of the project `shop`."""
    (tmp_path / "compose.yaml").write_text(
        "name: shop\nservices: {db: {image: db, volumes: ['db_data:/a', 'files:/b']}}\n"
        "volumes: {db_data: {}, files: {name: uploads}}"
    )
    names = {"shop": ["db-data", "uploads"], "default": []}

    def list_volumes(request):
        return rpc.LIST_VOLUMES.response(volumes=[{"name": name, "node_id": "n"} for name in names[request.namespace]])

    coordinator.answer(rpc.LIST_VOLUMES, list_volumes)
    answer(coordinator, rpc.RUN_VOLUME_BACKUP)
    info = {"repository": {"snapshots": [{"id": "abc"}]}, "state": "REPLACED"}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[info])
    return names


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        *((text, "shop/db-data") for text in ("db_data", "db-data", "shop_db_data", "shop/db_data")),
        ("files", "shop/uploads"),
        ("uploads", "default/uploads"),
        ("db-data -n default", "default/db-data"),
    ],
)
def test_compose_names_apply_only_if_the_literal_volume_is_missing(coordinator, run, volumes, text, expected):
    volumes["default"].append("uploads")
    assert "does not exist yet" in run(f"backup run {text} --no-wait").stderr
    assert [f"{other.namespace}/{other.volume}" for other in sent(coordinator, rpc.RUN_VOLUME_BACKUP)] == [expected]


@pytest.mark.parametrize(("attended", "flag"), [(False, ""), (True, "-y"), (True, "")])
@pytest.mark.parametrize(
    "line",
    ["backup restore", "backup delete --all", "volume delete", "volume adopt", "volume release", "volume failover"],
)
def test_destructive_commands_resolve_names_only_before_a_prompt(run, volumes, monkeypatch, line, attended, flag):
    monkeypatch.setattr("cloudless.cli.options.volume_names.is_attended", lambda: attended)
    expected = "using volume" if attended and not flag else "use its full name"
    assert f"{expected} shop/db-data" in run(f"{line} db-data {flag}", "n\n").stderr


def test_run_waits_for_a_project_and_for_a_volume(run, volumes):
    assert run("backup run").stdout.count("abc") == 2
    assert json.loads(run("backup run --no-wait -o json").stdout)["requested"] == volumes["shop"]
    assert "abc" in run("backup run db_data").stdout
    assert "does not exist yet" in run("backup run db_data --no-wait").stderr


@pytest.mark.parametrize("arguments", ["", "db_data"])
def test_run_can_start_the_scheduled_backup_and_says_that_it_is_unverified(coordinator, run, volumes, arguments):
    repository = {"snapshots": [{"id": "abc"}], "backup": {"finished_at_ms": 1}}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": repository}])
    result = run(f"backup run --scheduled {arguments}")
    assert (result.exit_code, result.stderr.count("not verified yet")) == (0, 1)
    assert {request.scheduled for request in sent(coordinator, rpc.RUN_VOLUME_BACKUP)} == {True}


@pytest.mark.parametrize(("freeze_timeouts", "waits"), [(0, True), (1, False)])
def test_a_scheduled_run_waits_for_the_retry_only_after_a_lack_of_space(
    coordinator, run, volumes, freeze_timeouts, waits
):
    backup = {"finished_at_ms": 1, "failures": 1, "error": "skipped", "reason_code": "backup-skipped"}
    repository = {"backup": backup, "storage_agent_id": "disk", "freeze_timeouts": freeze_timeouts}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": repository}])
    result = run("backup run --scheduled db_data --wait-timeout 0.05")
    assert ("an earlier backup" in result.stderr) is waits
    assert ("error: the backup of volume db-data failed" in result.stderr) is not waits


@pytest.mark.parametrize(("arguments", "count"), [("", 2), ("db_data", 1)])
@pytest.mark.parametrize(("is_failed", "exit_code"), [(True, 9), (False, 0)])
def test_run_shows_the_backup_and_then_fails_for_a_failed_upload(
    coordinator, run, volumes, arguments, count, is_failed, exit_code
):
    info = {"repository": {"snapshots": [{"id": "abc"}]}, "target_warning": "web is missing"}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[info | {"target_failed": is_failed}])
    result = run(f"backup run {arguments}")
    assert (result.exit_code, result.stdout.count("abc")) == (exit_code, count)
    assert result.stderr.count("is stored, but web is missing") == is_failed
    assert run("backup verify db_data").exit_code == 0


@pytest.mark.parametrize(("arguments", "count"), [("", 2), ("db_data", 1)])
@pytest.mark.parametrize("path", ["/srv/a b", "db:/srv/a b"])
def test_run_backs_up_the_volumes_and_then_fails_for_a_host_path(coordinator, run, volumes, arguments, count, path):
    repositories, omitted = [{"repository": {"snapshots": [{"id": "abc"}]}}], [{"workload": "db", "path": path}]
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=repositories, omitted_host_paths=omitted)
    result = run(f"backup run {arguments}")
    assert (result.exit_code, result.stdout.count("abc")) == (9, count)
    assert "/srv/a b of service db" in result.stderr
    assert run(f"backup run {arguments} --no-wait").exit_code == 9
    assert run("backup verify db_data").exit_code == 0
    answer(coordinator, rpc.DISABLE_VOLUME_BACKUPS)
    assert run(result.stderr.partition("error")[2].split("`cloudless ")[1].partition("`")[0]).exit_code == 0
    (request,) = sent(coordinator, rpc.DISABLE_VOLUME_BACKUPS)
    assert (request.namespace, request.volume, request.undo) == ("shop", path, False)


@pytest.mark.parametrize(
    ("line", "exit_code"), [("verify data", 9), ("delete data --all -y", 9), ("delete data --all -y --no-wait", 0)]
)
def test_a_command_exits_with_the_outcome_by_default(coordinator, run, line, exit_code):
    failed = {"verification": {"error": "corrupt"}, "pruning": {"error": "denied"}, "deleting": True}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[{"repository": failed}])
    assert run(f"backup {line}").exit_code == exit_code


def test_a_rejected_volume_does_not_stop_the_others(coordinator, run, volumes):
    coordinator.answer(rpc.RUN_VOLUME_BACKUP, Denied("rejected"))
    assert run("backup run").exit_code != 0
    assert len(sent(coordinator, rpc.RUN_VOLUME_BACKUP)) == 2


def test_the_list_explains_replaced_data(run, volumes):
    assert "DATA replaced: " in run("backup list").stderr


@pytest.mark.parametrize(
    ("result", "text"),
    [
        ({"is_current": True, "targets": [{"name": "offsite"}]}, "The key opens"),
        ({"is_current": True, "targets": [{"name": "offsite", "error": "timed out"}]}, "target offsite: timed out"),
        ({"is_replaced": True}, "has been replaced"),
        ({}, "not the cluster's recovery key"),
    ],
)
def test_only_a_key_that_opens_every_target_counts_as_saved(coordinator, run, result, text):
    answer(coordinator, rpc.CHECK_RECOVERY_KEY, **result)
    checked = run("backup key --check -", "KEY")
    assert text in checked.output
    assert bool(sent(coordinator, rpc.CONFIRM_RECOVERY_KEY)) == (checked.exit_code == 0) == (text == "The key opens")


def test_a_new_key_is_saved_before_it_is_sent_and_a_repetition_sends_it_again(coordinator, run, tmp_path, monkeypatch):
    received = []
    monkeypatch.setattr(key_replacement, "_open_coordinator", lambda *_, **__: nullcontext(received.append))
    answer(coordinator, rpc.GET_KEY_REPLACEMENT, upload_bytes=5 * 10**9)
    (tmp_path / "taken").write_text("notes")
    assert "uploads up to 5.0 GB" in run("backup key --replace --leaked --save-key key").stderr
    assert "contains no recovery key" in run("backup key --replace --save-key taken -y").stderr
    assert "nothing was changed" in run("backup key --replace --save-key missing/key -y").stderr
    assert not received
    outputs = [run("backup key --replace --save-key key -y").output for _ in range(2)]
    assert received == (tmp_path / "key").read_text().split() * 2
    assert received[0] not in str(outputs)


def test_a_backup_for_which_redis_did_not_save_is_marked(coordinator, run):
    answer(coordinator, rpc.RUN_VOLUME_BACKUP)
    info = {"repository": {"snapshots": [{"id": "abc", "warning": "Redis did not save"}]}, "state": "ACTIVE"}
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=[info])
    assert "may lack recent writes: Redis did not save" in run("backup run data --wait").stderr
    for command in ("list", "status"):
        assert "may lack writes" in run(f"backup {command}").stdout


@pytest.mark.parametrize(("other_volume", "state"), [("db", "OLD-TARGET"), ("uploads", "DISABLED")])
def test_a_failed_backup_in_a_target_that_the_volume_no_longer_uses_is_no_warning(
    coordinator, run, other_volume, state
):
    old = {
        "volume": "db",
        "target": "node:h1",
        "backup": {"error": "timed out"},
        "verification": {"error": "unreadable"},
    }
    repositories = [
        {"repository": old, "state": "DISABLED"},
        {"repository": {"volume": other_volume, "target": "offsite"}, "state": "ACTIVE"},
    ]
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS, repositories=repositories)
    warnings = run("backup list").stderr
    assert ("timed out" in warnings, "unreadable" in warnings) == (state == "DISABLED", True)
    assert run("backup status").stdout.splitlines()[1].split()[4] == f"{state},"
