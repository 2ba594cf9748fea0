"""The steps and the output of `protect`, and the conditions under which `volume cleanup` deletes a copy."""

import json
import sys
from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest

from cloudless.cli.commands.protect.result_view import describe_next_step
from cloudless.cli.options import volume_names
from cloudless.cli.output import wrapping
from cloudless.client.operations.protection import steps
from cloudless.client.progress import warn
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.core.protection.outcomes import build_outcome
from cloudless.core.text.schedules import describe_cron
from cloudless.rpc.v1 import (
    notification_pb2,
    project_protection_pb2,
)
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.protect_fixtures import cluster as cluster

IS_ATTENDED = volume_names.is_attended
URL = "s3://bucket/shop"


def protect(cluster, *flags):
    return run(cluster.fake, "protect", "shop", "--backup-to", URL, "--notify", "json://hook.test/token", *flags)


def test_the_key_and_the_backup_come_before_the_conversion(cluster):
    result = protect(cluster, "-y")
    assert list(cluster.written) == [
        "SET_DESTINATION",
        "TEST_DESTINATION",
        "SET_BACKUP_TARGET",
        "CONFIRM_RECOVERY_KEY",
        "ENABLE_VOLUME_BACKUPS",
        "PROTECT_VOLUME",
        "PROTECT_PROJECT",
    ]
    assert result.stdout.index("Recovery key: KEY") < result.stdout.index("- DNS")
    assert "token" not in result.stdout + result.stderr


@pytest.mark.parametrize(("flags", "exit_code"), [((), 5), (("--dry-run",), 0)])
def test_the_plan_names_the_costs_and_changes_nothing(cluster, flags, exit_code):
    result = protect(cluster, *flags)
    assert (result.exit_code, cluster.written) == (exit_code, {})
    for cost in ("Btrfs: pg", "write throughput", "cut off", "84 s"):
        assert cost in result.stdout + result.stderr


@pytest.mark.parametrize(("flags", "declined"), [((), None), (("--no-standbys",), True), (("--standbys",), False)])
def test_only_a_flag_changes_the_choice_of_standbys(cluster, flags, declined):
    protect(cluster, "-y", *flags)
    request = cluster.written["PROTECT_PROJECT"]
    assert (request.standbys_declined if request.HasField("standbys_declined") else None) is declined


def test_dependents_restart_only_after_their_dependency_is_ready(cluster):
    cluster.responses["PROTECT_PROJECT"].standbys.insert(
        0, project_protection_pb2.PlannedStandby(volumes=["dumps"], action="protect", stage=1)
    )

    def check(_):
        return project_protection_pb2.CheckProtectionResponse(
            unready_workloads=["pg"] * ("PROTECT_VOLUME" in cluster.written)
        )

    cluster.fake.answer(rpc.CHECK_PROTECTION, check)
    assert "not ready yet: pg" in protect(cluster, "-y", "--wait-timeout", "0.2").stderr
    assert cluster.written["PROTECT_VOLUME"].name == "db"


@pytest.mark.parametrize("has_standby", [True, False])
def test_a_first_run_starts_streaming_with_the_conversion_and_finishes_last(cluster, has_standby):
    plan = cluster.responses["PROTECT_PROJECT"]
    plan.MergeFrom(type(plan)(is_first_run=True, databases=[{"volume": "db"}]))
    plan.standbys[0].action = "protect" if has_standby else "skip"
    requests = []

    def record(request):
        if not request.dry_run:
            requests.append((request.has_more_steps, bool(request.wal_window_s), "PROTECT_VOLUME" in cluster.written))
        return plan

    cluster.fake.answer(rpc.PROTECT_PROJECT, record)
    assert protect(cluster, "-y").exit_code == 0
    if has_standby:
        assert requests == [(True, False, False), (True, True, True), (False, True, True)]
    else:
        assert requests == [(True, True, False), (False, True, False)]


def test_a_failed_verification_converts_nothing(cluster):
    cluster.responses["LIST_VOLUME_BACKUPS"].repositories[0].repository.verification.error = "corrupt"
    assert protect(cluster, "-y").exit_code == 9
    assert not {"PROTECT_VOLUME", "PROTECT_PROJECT"} & cluster.written.keys()


def test_a_failed_test_message_keeps_the_working_destination(cluster):
    cluster.responses["LIST_DESTINATIONS"].destinations.add(name="protect-shop")
    cluster.responses["TEST_DESTINATION"].error = "status 404"
    assert "status 404" in protect(cluster, "-y").stderr
    assert [request.name for request in cluster.written.values()] == ["test-protect-shop"] * 3


def map_destination_writes(cluster):
    return {method: request.name for method, request in cluster.written.items() if "DESTINATION" in method}


@pytest.mark.parametrize("name", ["protect-blog", "protect-shop"])
@pytest.mark.parametrize("error", ["", "status 500"])
def test_a_destination_with_the_same_url_is_only_tested(cluster, name, error):
    cluster.responses["LIST_DESTINATIONS"].destinations.add(name=name)
    cluster.responses["MATCH_DESTINATIONS"].names.append(name)
    cluster.responses["TEST_DESTINATION"].error = error
    assert bool(protect(cluster, "-y").exit_code) == bool(error)
    assert map_destination_writes(cluster) == {"TEST_DESTINATION": name}


def test_the_target_and_the_destination_are_not_named_after_the_project(cluster):
    protect(cluster, "-y")
    assert (cluster.written["SET_BACKUP_TARGET"].name, cluster.written["SET_DESTINATION"].name) == (
        "offsite",
        "protect",
    )


@pytest.mark.parametrize(
    ("existing", "is_first_run", "name"),
    [
        (["protect"], False, "protect"),
        (["protect"], True, "protect-2"),
        (["protect", "protect-2"], False, "protect-3"),
        (["protect-blog", "team"], False, "protect"),
        (["protect-shop", "protect"], True, "protect-shop"),
    ],
)
def test_a_new_url_replaces_no_destination_that_another_project_may_need(cluster, existing, is_first_run, name):
    cluster.responses["LIST_DESTINATIONS"] = notification_pb2.ListDestinationsResponse(
        destinations=[{"name": other} for other in existing]
    )
    cluster.responses["PROTECT_PROJECT"].is_first_run = is_first_run
    assert ("replace the URL" in protect(cluster, "-y").stderr) == (name in existing)
    assert cluster.written["SET_DESTINATION"].name == name


@pytest.mark.parametrize(("target", "destination"), [("offsite", "protect"), ("fleet", "protect-fleet")])
def test_a_second_project_needs_no_option(cluster, target, destination):
    cluster.responses["PROTECT_PROJECT"].MergeFrom(
        project_protection_pb2.ProtectProjectResponse(target=target, recovery_key_saved=True, is_first_run=True)
    )
    cluster.responses["LIST_DESTINATIONS"].destinations.add(name=destination)
    result = run(cluster.fake, "protect", "shop", "-y")
    assert (result.exit_code, cluster.written["ENABLE_VOLUME_BACKUPS"].target) == (0, target)
    assert not {"SET_BACKUP_TARGET", "SET_DESTINATION"} & cluster.written.keys()
    assert f"existing destinations: {destination}." in result.stderr
    assert "--notify" not in result.stderr


HEARTBEAT_URL = "https://monitor.test/ping/token"


@pytest.mark.parametrize("flags", [(), ("--verbose",), ("--dry-run",), ("--dry-run", "-o", "json")])
def test_the_url_of_a_heartbeat_is_never_printed(cluster, flags):
    result = protect(cluster, "-y", "--heartbeat", HEARTBEAT_URL, *flags)
    assert (result.exit_code, "heartbeat" in result.output, "token" in result.output) == (0, True, False)


def test_a_heartbeat_is_tested_and_stored_only_once(cluster):
    command = ("protect", "shop", "-y", "--backup-to", URL, "--heartbeat", HEARTBEAT_URL)
    run(cluster.fake, *command)
    stored = cluster.written.pop("SET_DESTINATION")
    assert (stored.name, stored.url, stored.heartbeat) == ("heartbeat", HEARTBEAT_URL, True)
    assert cluster.written["TEST_DESTINATION"].name == "heartbeat"
    matches = notification_pb2.MatchDestinationsResponse
    cluster.fake.answer(rpc.MATCH_DESTINATIONS, lambda request: matches(names=["alive"] * request.heartbeat))
    run(cluster.fake, *command)
    assert map_destination_writes(cluster) == {"TEST_DESTINATION": "alive"}


def test_a_failed_heartbeat_keeps_the_working_url(cluster):
    cluster.responses["LIST_DESTINATIONS"].destinations.add(name="heartbeat", heartbeat=True)
    cluster.responses["TEST_DESTINATION"].error = "status 404"
    result = run(cluster.fake, "protect", "shop", "-y", "--backup-to", URL, "--heartbeat", HEARTBEAT_URL)
    assert "check the --heartbeat URL" in result.stderr
    assert [request.name for request in cluster.written.values()] == ["test-heartbeat"] * 3


def test_an_invalid_heartbeat_changes_nothing(cluster):
    result = protect(cluster, "-y", "--heartbeat", "ntfys://host/token")
    assert (result.exit_code, cluster.written, "token" in result.output) == (2, {}, False)
    assert "https:// URL for a heartbeat" in result.stderr


def test_nothing_changes_if_the_key_cannot_be_delivered(cluster, tmp_path):
    (tmp_path / "key").write_text("OTHER\n")
    for flags in (("--key-file", f"{tmp_path}/key"), ("--key-file", f"{tmp_path}/missing/key")):
        assert (protect(cluster, "-y", *flags).exit_code, cluster.written) == (2, {})


@pytest.mark.parametrize("flags", [(), ("-o", "json")])
def test_the_key_is_not_printed_without_a_terminal(cluster, monkeypatch, flags):
    monkeypatch.setattr(volume_names, "is_attended", IS_ATTENDED)
    result = protect(cluster, "-y", *flags)
    assert (result.exit_code, cluster.written, "KEY" in result.output) == (2, {}, False)
    assert "--save-key" in result.stderr
    cluster.responses["PROTECT_PROJECT"].recovery_key_saved = True
    assert protect(cluster, "-y", *flags).exit_code == 0


@pytest.mark.parametrize(("survives", "exit_code"), [("yes", 0), ("partly", 0), ("unknown", 0), ("no", 1)])
def test_a_check_fails_only_if_the_loss_of_all_hosts_loses_the_project(cluster, survives, exit_code):
    add_outcome(cluster, "host", "Loss of h1", [("no", "db stays down")], ("h1",))
    add_outcome(cluster, "all-hosts", "Loss of all hosts", [(survives, "the reason")])
    for flags in ((), ("-o", "json")):
        result = run(cluster.fake, "protect", "shop", "--check", *flags)
        assert (result.exit_code, "the reason" in result.stdout) == (exit_code, True)


def test_a_repeated_command_keeps_the_target_and_accepts_its_own_key_file(cluster, tmp_path):
    (tmp_path / "key").write_text("KEY\n")
    cluster.responses["LIST_BACKUP_TARGETS"].targets.add(name="offsite", url=URL)
    assert json.loads(protect(cluster, "-y", "--key-file", f"{tmp_path}/key", "-o", "json").stdout)["project"] == "shop"
    assert "SET_BACKUP_TARGET" not in cluster.written
    assert cluster.written["ENABLE_VOLUME_BACKUPS"].target == "offsite"


@pytest.mark.parametrize(("path", "warnings"), [("key", 2), ("../key", 0)])
def test_the_plan_and_the_result_warn_about_a_key_in_the_project(cluster, tmp_path, monkeypatch, path, warnings):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/compose.yaml").touch()
    monkeypatch.chdir(tmp_path / "shop")
    result = protect(cluster, "-y", "--key-file", path)
    unwrapped = " ".join(result.stderr.split())
    assert (result.exit_code, unwrapped.count(f"move {path} out of {tmp_path}")) == (0, warnings)


@pytest.mark.parametrize(("url", "endpoint"), [("s3://bucket/sho", ""), ("s3://bucket", "https://other.test")])
def test_another_url_does_not_relocate_an_existing_target(cluster, url, endpoint):
    cluster.responses["LIST_BACKUP_TARGETS"].targets.add(name="offsite", url=url, s3_endpoint=endpoint)
    cluster.responses["PROTECT_PROJECT"].target = "offsite"
    assert "can share target offsite" in protect(cluster, "-y", "--endpoint", "https://s3.test").stderr
    assert cluster.written["SET_BACKUP_TARGET"].name == "offsite-2"


@pytest.mark.parametrize("url", ["s3://bucket", f"{URL}/fleet"])
def test_a_url_inside_or_above_a_target_selects_that_target(cluster, url):
    cluster.responses["LIST_BACKUP_TARGETS"].targets.add(name="fleet", url=url)
    assert f"the backups go to {url} instead of {URL}" in protect(cluster, "-y").stderr
    assert "SET_BACKUP_TARGET" not in cluster.written
    assert cluster.written["ENABLE_VOLUME_BACKUPS"].target == "fleet"


def test_the_check_and_a_new_url_refer_to_the_target_that_has_the_backups(cluster):
    targets = cluster.responses["LIST_BACKUP_TARGETS"].targets
    targets.add(name="unused", url="s3://unused/shop")
    targets.add(name="shop", url="s3://moved/shop", s3_region="eu-west-1")
    cluster.responses["LIST_VOLUME_BACKUPS"].repositories[0].repository.target = "shop"
    notes = run(cluster.fake, "protect", "shop", "--check").stderr
    assert "AWS_REGION=eu-west-1 cloudless cluster create --restore s3://moved/shop" in notes
    assert "cloudless backup target move" in protect(cluster, "--dry-run").stderr


def test_the_recovery_command_ignores_the_region_of_the_shell(cluster, monkeypatch):
    monkeypatch.setenv("AWS_REGION", "us-west-2")
    cluster.responses["LIST_BACKUP_TARGETS"].targets.add(name="offsite", url=URL)
    assert f"\n  cloudless cluster create --restore {URL} " in protect(cluster, "-y").stderr


def test_volume_protect_names_the_other_volumes(cluster):
    assert "no standby: uploads" in run(cluster.fake, "volume", "protect", "shop/db", "--no-wait").stderr


def test_a_cleanup_deletes_only_the_old_primary_after_a_confirmation(cluster):
    assert (run(cluster.fake, "volume", "cleanup", "shop").exit_code, cluster.written) == (5, {})
    assert run(cluster.fake, "volume", "cleanup", "shop", "-y").exit_code == 0
    assert list(cluster.written) == ["DELETE_VOLUME", "ACKNOWLEDGE_FAILOVER"]
    assert (cluster.written["DELETE_VOLUME"].id, cluster.written["DELETE_VOLUME"].purge) == ("old", False)


@pytest.mark.parametrize(("phase", "standby"), [("OFFLINE", "READY"), ("READY", "PREPARING")])
def test_a_cleanup_waits_for_the_old_host_and_the_new_standby(cluster, phase, standby):
    cluster.responses["LIST_NODES"].nodes[0].phase = phase
    cluster.responses["LIST_VOLUMES"].volumes[0].standby.state = standby
    assert (run(cluster.fake, "volume", "cleanup", "shop", "-y").exit_code, cluster.written) == (5, {})
    run(cluster.fake, "volume", "cleanup", "shop", "-y", "--keep-copies")
    assert list(cluster.written) == ["ACKNOWLEDGE_FAILOVER"]


def test_a_cleanup_keeps_the_old_copy_if_a_service_does_not_start_on_the_new_one(cluster):
    cluster.responses["CHECK_PROTECTION"].unready_workloads.append("pg")
    result = run(cluster.fake, "volume", "cleanup", "shop", "-y")
    assert (result.exit_code, cluster.written) == (5, {})
    assert "not ready: pg" in result.stdout


def test_a_cleanup_stops_if_the_primary_fails_during_the_confirmation(cluster, monkeypatch):
    def fail_primary(question, yes):
        cluster.responses["LIST_VOLUMES"].volumes[0].standby.state = "PRIMARY_DOWN"

    monkeypatch.setattr("cloudless.cli.commands.protect.cleanup.confirm_plan", fail_primary)
    assert (run(cluster.fake, "volume", "cleanup", "shop").exit_code, cluster.written) == (5, {})


def test_the_output_has_the_schedule_and_ends_with_the_recovery_command(cluster):
    cluster.responses["LIST_BACKUP_TARGETS"].targets.add(name="shop", url=URL, s3_endpoint="https://s3.example.com")
    cluster.responses["PROTECT_PROJECT"].backup_schedules["db"] = describe_cron("0 3 * * *", "")
    text = protect(cluster, "-y", "--verbose").stderr
    assert "once a day at 03:00 UTC: db" in text
    command, reminder, _ = text.splitlines()[-3:]
    assert command.startswith("  AWS_ENDPOINT_URL=https://s3.example.com ")
    assert f"cluster create --restore {URL} --key-file KEY_FILE" in command
    assert "printed above" in reminder


@pytest.mark.parametrize(
    ("is_first_run", "flags", "window_s"),
    [(True, [], 604_800), (False, [], None), (False, ["--pitr", "7d"], 604_800), (True, ["--pitr", "off"], 0)],
)
def test_streaming_starts_only_with_the_first_run_or_on_request(cluster, is_first_run, flags, window_s):
    databases = [{"volume": "db", "backup_notes": ["It pauses."]}, {"volume": "other", "obstacle": "fsync is off"}]
    cluster.responses["PROTECT_PROJECT"] = project_protection_pb2.ProtectProjectResponse(
        databases=databases, is_first_run=is_first_run
    )
    result = protect(cluster, "--yes", *flags)
    request = cluster.written["PROTECT_PROJECT"]
    assert (request.wal_window_s if request.HasField("wal_window_s") else None) == window_s
    assert request.wal_volumes == (["db"] if window_s else [])
    assert cluster.written["ENABLE_VOLUME_BACKUPS"].wal_volumes == request.wal_volumes
    assert ("It pauses." in result.output) == bool(window_s)
    assert ("role cloudless_wal" in result.output) == bool(window_s)
    assert "fsync is off" in result.output


def test_a_project_without_postgresql_is_told_to_omit_the_window(cluster):
    result = protect(cluster, "-y", "--pitr", "7d")
    assert (cluster.written, "without --pitr" in result.stderr) == ({}, True)


def test_streaming_stops_even_if_the_backup_fails(cluster):
    cluster.responses["PROTECT_PROJECT"].databases.add(volume="db", is_streamed=True)
    cluster.responses["PROTECT_PROJECT"].standbys[0].action = "keep"
    cluster.responses["LIST_VOLUME_BACKUPS"].repositories[0].repository.verification.error = "unreachable"
    assert protect(cluster, "-y", "--pitr", "off").exit_code == 9
    request = cluster.written["PROTECT_PROJECT"]
    assert (request.HasField("wal_window_s"), request.wal_window_s, request.no_standbys) == (True, 0, False)


@pytest.mark.parametrize(("flags", "activity"), [((), "creating the base"), (("--pitr", "off"), "removing the role")])
def test_a_later_run_waits_for_a_pending_stream(cluster, flags, activity):
    cluster.responses["PROTECT_PROJECT"].databases.add(volume="db", is_streamed=True)
    cluster.responses["CHECK_PROTECTION"].pending_streams.append("db")
    result = protect(cluster, "-y", "--wait-timeout", "0.2", *flags)
    assert result.exit_code != 0
    assert activity in result.stderr


SHOP_VOLUMES = {"backups": "backup", "db-data": "db", "uploads": "web"}
REPLAY = "a failover replays the log of db-data, so the database can be newer than other volumes, such as uploads"
SHOP_RISKS = [
    REPLAY,
    "a compromised server could destroy the backups in target shop, unless the storage keeps earlier versions; "
    "see docs/guides/backups.md#protect-backups-from-an-intruder",
    "an outage of all hosts sends no notification; run `cloudless protect shop --heartbeat URL`",
    "DNS records that point to a lost host are not changed; use `cloudless dns add` or a load balancer",
    "files that a container writes outside its volumes are lost with the container",
]


def add_outcome(cluster, kind, title, findings, hosts=()):
    outcome = replace(build_outcome(kind, title, findings), hosts=hosts)
    return cluster.responses["CHECK_PROTECTION"].failures.add(**asdict(outcome))


@pytest.fixture
def shop(cluster, tmp_path, monkeypatch):
    """A project with PostgreSQL and three volumes on three hosts, before its first `protect`."""
    monkeypatch.chdir(tmp_path)
    cluster.responses["PROTECT_PROJECT"] = project_protection_pb2.ProtectProjectResponse(
        standbys=[
            {"volumes": [volume], "action": "protect", "restarted_workloads": [service]}
            for volume, service in SHOP_VOLUMES.items()
        ],
        backup_volumes=SHOP_VOLUMES,
        backup_schedules=dict.fromkeys(SHOP_VOLUMES, "once an hour"),
        databases=[{"volume": "db-data", "failover_note": REPLAY}],
        is_first_run=True,
        interval_s=10,
        max_loss_s=84,
        downtime_s=30,
        stop_after_s=15,
    )
    cluster.responses["LIST_BACKUP_TARGETS"].targets.add(name="shop", url=URL)
    cluster.responses["LIST_VOLUMES"].volumes[0].standby.group.extend(SHOP_VOLUMES)
    cluster.responses["CHECK_PROTECTION"].unprotected[:] = SHOP_RISKS
    add_outcome(cluster, "crash", "Crash of a service", [("yes", "every service restarts automatically")])
    add_outcome(cluster, "host", "Loss of h1 or h2", [("yes", "no service is interrupted")], ("h1", "h2"))
    add_outcome(cluster, "host", "Loss of h3", [("yes", "these services restart on other hosts: db")], ("h3",))
    add_outcome(cluster, "all-hosts", "Loss of all hosts", [("yes", "target shop has the volumes")])
    return cluster


@pytest.mark.parametrize("redirected", ["stdout", "stderr", None])
def test_the_last_lines_repeat_the_key_only_in_a_terminal(monkeypatch, redirected):
    for name in ("stdout", "stderr"):
        monkeypatch.setattr(getattr(sys, name), "isatty", lambda name=name: name != redirected)
    plan = SimpleNamespace(namespace="shop", proposal=SimpleNamespace(recovery_key_saved=False))
    text = " ".join(describe_next_step(plan, "THE-KEY", None, is_brief=True))
    assert ("THE-KEY" in text) == (redirected is None)


def test_the_first_run_fits_on_a_screen(shop, monkeypatch):
    monkeypatch.setattr(wrapping, "os", SimpleNamespace(get_terminal_size=lambda: SimpleNamespace(columns=120)))
    result = protect(shop, "-y", "--save-key", "recovery.key")
    lines = [line for line in result.output.splitlines() if not line.startswith("  ✓ ")]
    assert result.exit_code == 0
    assert len(lines) <= 34
    assert max(map(len, lines)) <= 120
    text = " ".join(result.output.split())
    for fact in (
        "restart once, while their data moves to Btrfs: backup, db, web",
        "role cloudless_wal",
        "throughput can drop",
        "yes Loss of h1 or h2 or h3",
        *SHOP_RISKS,
        f"cluster create --restore {URL} --key-file recovery.key",
        "The recovery key is in recovery.key",
    ):
        assert fact in text


@pytest.mark.parametrize("survives", ["no", "partly", "unknown"])
def test_the_brief_result_has_every_reason_for_a_result_other_than_yes(shop, survives):
    findings = [("yes", "a routine detail"), (survives, "the first reason"), ("unknown", "the second reason")]
    add_outcome(shop, "host", "Loss of h4", findings, ("h4",))
    text = " ".join(protect(shop, "-y").stdout.split())
    assert f"{survives} Loss of h4 the first reason the second reason Remaining risks:" in text


def test_verbose_prints_the_plan_of_a_dry_run_and_the_summary_of_a_check(shop):
    plan = protect(shop, "--dry-run", "--save-key", "key").stdout
    summary = run(shop.fake, "protect", "shop", "--check").stdout
    result = protect(shop, "-y", "--save-key", "key", "--verbose")
    assert "pg_hba.conf: host replication" in plan
    assert "no service is interrupted" in summary
    assert plan in result.stderr
    assert result.stdout == summary


def test_the_json_result_has_all_details_and_no_field_of_the_brief_summary(shop):
    document = json.loads(protect(shop, "-y", "--save-key", "key", "-o", "json").stdout)
    assert document["failures"][2] == {
        "kind": "host",
        "title": "Loss of h3",
        "survives": "yes",
        "details": ["these services restart on other hosts: db"],
        "hosts": ["h3"],
    }


def test_the_reason_for_missing_standbys_is_printed_once(cluster):
    cluster.responses["PROTECT_PROJECT"] = project_protection_pb2.ProtectProjectResponse(obstacle="too few servers")
    cluster.responses["CHECK_PROTECTION"].unprotected[:] = ["too few servers"]
    assert protect(cluster, "-y").output.count("too few servers") == 1


def test_a_warning_of_several_steps_is_printed_once(cluster, monkeypatch):
    monkeypatch.setattr(steps, "_run_steps", lambda *_: [warn(text) for text in ("first", "second", "first")])
    warnings = [line for line in protect(cluster, "-y").stderr.splitlines() if line.startswith("warning")]
    assert warnings == ["warning: first", "warning: second"]
