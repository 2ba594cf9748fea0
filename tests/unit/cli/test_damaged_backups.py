"""`backup delete --damaged` and `backup target add --check-parts`, against a scripted coordinator."""

# ruff: noqa: F811

from cloudless.client.transport import rpc_catalog as rpc
from tests.unit.cli.option_effects_fixtures import sent
from tests.unit.cli.volume_backups_fixtures import answer, coordinator, run  # noqa: F401


def test_damaged_snapshots_are_deleted_only_after_confirmation(coordinator, run):
    answer(coordinator, rpc.DELETE_DAMAGED_STATES, snapshot_count=2)
    for arguments in ("--damaged -y", "--all --target t -y", "data --damaged --all -y", "--damaged --target t"):
        assert run(f"backup delete {arguments}", stdin="n\n").exit_code != 0
    assert "2 damaged backups deleted" in run("backup delete --damaged --target t -y --wait").output
    assert [request.target for request in sent(coordinator, rpc.DELETE_DAMAGED_STATES)] == ["t"]
    assert run("backup delete data --damaged -y").exit_code == 0
    assert [(request.damaged, request.all) for request in sent(coordinator, rpc.DELETE_VOLUME_BACKUPS)] == [
        (True, False)
    ]


def test_the_number_of_parts_is_sent(coordinator, run):
    assert run("backup target add t /backups --check-parts 4").exit_code == 0
    assert sent(coordinator, rpc.SET_BACKUP_TARGET)[0].check_parts == 4
