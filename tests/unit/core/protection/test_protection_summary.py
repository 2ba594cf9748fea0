"""The summary claims that a project survives a failure only if nothing that the project needs is lost."""

from dataclasses import replace

import pytest

from cloudless.core import keys, model
from cloudless.core.backups.recovery.state_backups import is_backup_due
from cloudless.core.backups.volumes.catalog import list_repositories, repository_key
from cloudless.core.compose.hand_back.record import HAND_BACK_CONFIG
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.core.protection.host_loss import assess_hosts
from cloudless.core.protection.summary import summarize_protection
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.volumes.standby_state import find_standby
from tests.harness.builders import build_workload
from tests.unit.core.monitoring.what_if.scenario import DATA, NOW_MS
from tests.unit.core.protection.project import SAVED_MS, Project, build_members

ROUTED = model.ServiceSpec(routes=(model.Route(hosts=("shop.test",)),))
HOST_PATH = model.Volume(name="files", mount_path="/files", host_path="/srv/files")
NO_RESTART = model.RestartPolicy(condition=model.RestartCondition.NEVER)


def build_protected(**spec):
    project = Project().add_database(**spec).inherit().back_up()
    project.protect()
    return project


def test_an_unprotected_project_survives_only_a_crash_and_the_loss_of_other_hosts():
    summary = Project().add_database().summarize()
    assert [(failure.title, failure.survives) for failure in summary.failures] == [
        ("Crash of a service", "yes"),
        ("Loss of h1", "no"),
        ("Loss of h2 or h3", "yes"),
        ("Loss of all hosts", "no"),
    ]
    for risk in ("data has no automatic failover", "no scheduled backups: data", "problems send no notification"):
        assert risk in " ".join(summary.unprotected)


@pytest.mark.parametrize(
    ("error", "advice"), [(None, ["protect default --heartbeat URL"]), ("", []), ("status 404", ["notify list"])]
)
def test_the_summary_names_a_missing_or_failing_heartbeat(error, advice):
    project = Project().add_database()
    if error is not None:
        project.put(keys.notification_destination("alive"), model.NotificationDestination(name="alive", heartbeat=True))
        project.put(keys.notification_status("alive"), model.NotificationStatus(last_error=error))
    risks = [risk for risk in project.summarize().unprotected if "heartbeat" in risk]
    assert [risk.split("`")[1].removeprefix("cloudless ") for risk in risks] == advice


def test_a_project_that_was_handed_back_is_not_reported_as_protected():
    project = Project()
    version = model.SecretVersion(number=1, sealed=b"{}", sealed_with="")
    record = model.ConfigRecord(namespace="default", name=HAND_BACK_CONFIG, versions=(version,))
    project.put(keys.config("default", HAND_BACK_CONFIG), record)
    assert project.survives("crash") == "yes: the project runs no service"
    assert "handed back to Docker Compose" in project.summarize().unprotected[0]


def test_a_protected_project_survives_everything_but_dns_is_not_covered():
    summary = build_protected(service=ROUTED).summarize()
    assert ({failure.survives for failure in summary.failures}, summary.upload) == ({"yes"}, "stored")
    assert "84 s in the worst case" in summary.failures[1].details[-1]
    assert any("DNS records" in risk for risk in summary.unprotected)


@pytest.mark.parametrize(
    ("spec", "failure", "expected"),
    [
        ({"restart_policy": NO_RESTART}, "crash", "no: service db is not restarted"),
        ({"volumes": (DATA, HOST_PATH)}, "h1", "partly: service db loses its data"),
        ({"volumes": (DATA, HOST_PATH)}, "all-hosts", "partly: service db loses its data"),
        ({"image_pull_policy": model.ImagePullPolicy.NEVER}, "h1", "unknown: service db starts only if"),
        ({"image_pull_policy": model.ImagePullPolicy.NEVER}, "all-hosts", "partly: the image of db"),
        ({"image": "shop", "image_digest": "sha256:" + 64 * "a"}, "h1", "no: these services stay down: db"),
    ],
)
def test_the_settings_of_a_service_limit_the_result(spec, failure, expected):
    assert build_protected(**spec).survives(failure).startswith(expected)


@pytest.mark.parametrize("standby", [{"lag_s": 600}, {"snapshot_id": ""}, {"failover": model.FailoverMode.MANUAL}])
def test_a_standby_that_would_not_be_promoted_does_not_count(standby):
    project = Project().add_database()
    project.protect(**standby)
    assert project.survives("h1") == "no: these services stay down: db"


def test_the_only_proxy_and_the_only_coordinator_are_single_points_of_failure():
    project = build_protected(service=ROUTED)
    project.put(keys.NETWORK, model.NetworkRecord(proxy_labels={"edge": "yes"}))
    project.set_node_spec("h3", labels={"edge": "yes"})
    assert project.survives("h3").startswith("no: no remaining node runs the proxy")
    assert project.survives("h2", voters=["h2"]) == "no: these services stay down: db"
    assert "needs three servers" in project.summarize(["h2"]).unprotected[0]


def test_a_service_that_is_down_does_not_survive_but_a_completed_job_is_ignored():
    project = build_protected()
    project.deploy("migrate", restart_policy=NO_RESTART)
    project.report(*project.machine.tasks_of("default", "migrate"), model.TaskState.COMPLETED)
    assert project.survives("crash").startswith("yes")
    project.add_workload(build_workload("web"))
    assert project.survives("h3") == project.survives("crash") == "unknown: these services are not ready now: web"


@pytest.mark.parametrize(
    ("target", "expected", "upload"),
    [
        ({"missing_artifacts": ("default/a",)}, "partly: 1 pushed image", "pending"),
        ({"saved_at_ms": 0, "attempted_at_ms": 0}, "no: this cluster has no record", "pending"),
        ({"error": "refused"}, "unknown: the last upload", "failing"),
        ({"url": "/backups"}, "unknown: target shop is a directory", "stored"),
    ],
)
def test_the_contents_of_the_target_limit_the_result(target, expected, upload):
    project = build_protected().back_up(**target)
    assert project.survives("all-hosts").startswith(expected)
    assert project.summarize().upload == upload


def test_a_project_without_any_volume_backup_is_lost_unless_its_backups_are_disabled():
    project = build_protected()
    (repository,) = list_repositories(project.machine)
    project.put(repository_key(repository), replace(repository, snapshots=()))
    assert project.survives("all-hosts").startswith("no: no volume of the project has a backup")
    project.put(keys.backup_policy("default", "data"), model.BackupPolicy(namespace="default", volume="data"))
    outcome = project.survives("all-hosts")
    assert outcome.startswith("yes")
    assert "opted out of backups and are not counted: data" in outcome
    assert "these volumes are opted out of backups: data" in project.summarize().unprotected


def test_a_project_that_is_opted_out_as_a_whole_is_not_reported_as_recoverable():
    project = build_protected()
    project.put(keys.backup_policy("default", ""), model.BackupPolicy(namespace="default"))
    assert project.survives("all-hosts").startswith("partly: the whole project is opted out")


def test_a_new_secret_is_reported_as_missing_and_stored_after_a_quiet_period():
    project, versions = (
        build_protected(),
        (model.SecretVersion(number=1, sealed=b"", sealed_with="", created_at_ms=NOW_MS),),
    )
    project.put(keys.secret("default", "key"), model.SecretRecord(namespace="default", name="key", versions=versions))
    assert project.survives("all-hosts").startswith("partly: the latest changes")
    assert [is_backup_due(project.machine, project.status, NOW_MS + ms) for ms in (1000, 60_000)] == [False, True]


def test_protect_retries_a_failed_upload_once():
    project = build_protected().back_up(failures=9, error="refused").inherit(protected_at_ms=SAVED_MS + 1)
    assert is_backup_due(project.machine, project.status, NOW_MS)
    project.back_up(failures=10, error="refused", attempted_at_ms=SAVED_MS + 2)
    assert not is_backup_due(project.machine, project.status, NOW_MS)


def build_streamed(**archive):
    project = build_protected()
    (repository,) = list_repositories(project.machine)
    node_id = find_standby(project.machine, project.volume).node_id
    stream = WalStream(id="s1", volume_id=project.volume.id, node_id=node_id)
    project.put(repository_key(repository), replace(repository, wal=WalArchive(streams=(stream,), **archive)))
    return project


@pytest.mark.parametrize(("error", "loss"), [("", "data usually loses less than a second"), ("stopped", "about ")])
def test_only_a_working_receiver_reduces_the_expected_loss(error, loss):
    assert build_streamed(receive_error=error).summarize().failures[1].details[-1].startswith(loss)


def test_an_upload_of_the_log_that_finds_an_empty_target_limits_the_result():
    project = build_streamed(upload_error="missing", upload_reason_code=ReasonCode.TARGET_DATA_MISSING)
    assert "its archived log was not found" in project.survives("all-hosts")


@pytest.mark.parametrize("is_configured", [True, False])
def test_the_summary_reports_a_role_that_awaits_its_removal(is_configured):
    project = build_streamed(is_configured=is_configured)
    (repository,) = list_repositories(project.machine)
    project.put(repository_key(repository), replace(repository, profile=model.VolumeProfile(database="PostgreSQL")))
    (gap,) = (line for line in project.summarize().unprotected if "point-in-time" in line)
    assert ("has not been removed yet" in gap) == is_configured


def test_a_folder_is_assessed_like_a_named_volume_and_shown_with_its_path():
    folder = replace(DATA, claim="dir-db-ac4780", folder="dir-db-ac4780")
    project = Project().add_database(volumes=(folder,))
    summary = project.summarize()
    assert any(line.startswith("volume ./db is lost") for line in summary.failures[1].details)
    assert "these volumes have no scheduled backups: ./db" in summary.unprotected
    assert not any("neither replicated nor backed up" in gap for gap in summary.unprotected)


def test_a_lost_majority_names_the_coordinator_that_is_already_down():
    members = build_members()
    members[2].healthy = False
    outcomes = assess_hosts(build_protected().machine, "default", members, NOW_MS, shows_reasons=True)
    details = {host: outcome.details for outcome in outcomes for host in outcome.hosts}
    assert details["h2"][1:3] == (
        "the coordinators lose their majority, so nothing is replaced or deployed",
        "coordinator h3 is already down, so this would be an additional failure",
    )
    assert "already down" not in " ".join(details["h3"])


def test_dns_failover_is_not_suggested_for_a_single_host():
    project = Project().add_database(service=ROUTED)
    for host in ("h2", "h3"):
        del project.machine.nodes[host]
    summary = summarize_protection(project.machine, "default", (), 1, NOW_MS)
    assert not any("DNS records" in risk for risk in summary.unprotected)
