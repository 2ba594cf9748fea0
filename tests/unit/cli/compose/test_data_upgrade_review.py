"""How `--upgrade-data` changes the review of a deployment."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from cloudless.client.compose.safeguards import database_changes, fact_collection
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.table import list_risks
from cloudless.errors import CloudlessError, Conflict, Unavailable
from cloudless.rpc.v1.database_check_pb2 import CheckDatabasesResponse
from tests.unit.core.compose.plan.states import desire, observe


@pytest.mark.parametrize(("is_requested", "kinds"), [(False, ["detached-data", "database-version"]), (True, [])])
def test_a_moved_mount_needs_the_flag_and_all_remedies_name_it(monkeypatch, tmp_path, is_requested, kinds):
    inputs = VolumeInputs(
        observed=observe(desire(tmp_path, {"db": {"volumes": ["data:/pg/data"]}})),
        desired=desire(tmp_path, {"db": {"volumes": ["data:/pg"]}}),
        record=ProjectRecord(),
        volumes=["data"],
        claims={},
        list_reported_paths=lambda workload: ["/pg/data"],
    )
    monkeypatch.setattr(database_changes, "_build_request", Mock())
    monkeypatch.setattr(fact_collection, "search_volumes", Mock(return_value={}))
    previous = {"db": inputs.observed.services["db"].record}
    facts = SafeguardFacts(front_end=FrontEnd.CHECKOUT, volumes=inputs, services=["db"], previous=previous)
    client, prepared = Mock(), Mock(builds=[], preview=None, conversion=inputs.desired.conversion)
    prepared.cluster.observed = inputs.observed
    prepared.cluster.inventory.configs = {}
    risk = {"kind": "database-version", "volume": "data", "can_upgrade": True, "remedy": "add --upgrade-data"}
    client.call.return_value = CheckDatabasesResponse(risks=[risk])
    risks = list_risks(fact_collection.add_volume_facts(client, prepared, facts, (), converts_data=is_requested))
    assert [risk.kind for risk in risks] == kinds
    assert all("--upgrade-data" in risk.remedy for risk in risks)


def test_an_incomplete_check_stops_the_upgrade(monkeypatch, tmp_path):
    monkeypatch.setattr(database_changes, "_build_request", Mock())
    desired = desire(tmp_path, {"db": {"volumes": ["data:/pg"]}})
    client, cluster = Mock(), Mock(volumes=["data"], observed=observe(desired))
    prepared = Mock(builds=[], cluster=cluster, conversion=desired.conversion)
    risk = {"kind": "database-version", "problem": "cannot check"}
    client.call.return_value = CheckDatabasesResponse(risks=[risk])
    with pytest.raises(Conflict, match="cannot check"):
        database_changes.check_databases(client, prepared, converts_data=True)


@pytest.mark.parametrize("error", [Unavailable("no leader"), CloudlessError("an internal error")])
def test_a_failed_request_is_not_mistaken_for_a_passed_check(error):
    with pytest.raises(type(error)):
        database_changes.request_database_check(Mock(**{"call.side_effect": error}), Mock())


@pytest.mark.parametrize("major", [15, 18])
def test_a_local_database_of_another_version_stops_the_upgrade(tmp_path, major):
    (tmp_path / "shop/pgdata").mkdir(parents=True)
    (tmp_path / "shop/pgdata/PG_VERSION").write_text("15")
    desired = desire(tmp_path, {"db": {"image": f"postgres:{major}", "volumes": ["./pgdata:/pg"]}})
    prepared = Mock(builds=[], cluster=Mock(volumes=[]), conversion=desired.conversion)
    prepared.cluster.observed.services = prepared.cluster.inventory.folders = {}
    with pytest.raises(Conflict, match="is not in the cluster yet") if major == 18 else nullcontext():
        assert database_changes.check_databases(Mock(), prepared, converts_data=True).risks == ()
