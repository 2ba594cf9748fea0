"""`plan` suggests `order: start-first` only if it avoids the interruption and no volume contains a database."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.client.compose.start_first_advice import suggest_start_first
from cloudless.core.model import ContainerSettings, Port, Volume
from cloudless.core.orchestration.start_first.interruptions import list_stop_first_volumes
from cloudless.rpc.v1.database_check_pb2 import SearchVolumesResponse
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload
from tests.unit.core.orchestration.prefetch_fixtures import Update
from tests.unit.core.orchestration.rollouts import REF
from tests.unit.core.orchestration.update_order_fixtures import PREFERRED
from tests.unit.core.orchestration.volumes_fixtures import DATA

UPLOADS = replace(DATA, claim="uploads")
BIND = Volume(name="cache", mount_path="/cache", host_path="/srv/cache")


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ["uploads"]),
        ({"volumes": (UPLOADS, replace(BIND, read_only=True))}, ["uploads"]),
        ({"volumes": (UPLOADS, BIND)}, []),
        ({"volumes": (replace(UPLOADS, claim="other"),)}, []),
        ({"image": "postgres:17", "command": ()}, []),
        ({"ports": (Port(name="http", container_port=80, host_port=8080),)}, []),
        ({"container": ContainerSettings(host_network=True)}, []),
        ({"rollout": replace(PREFERRED, prefer_start_first=False)}, []),
    ],
)
def test_volumes_are_listed_only_if_they_are_the_only_cause(changes, expected):
    view = Update(UPLOADS, rollout=PREFERRED).cluster.machine
    record = view.workloads[REF].record
    assert list_stop_first_volumes(view, replace(record, spec=replace(record.spec, **changes))) == expected


@pytest.mark.parametrize(
    ("results", "is_suggested"),
    [
        ({"uploads": {}}, True),
        ({"uploads": {"databases": [{"kind": "SQLite", "path": "ghost.db"}]}}, False),
        ({"uploads": {"is_incomplete": True}}, False),
        ({}, False),
    ],
)
def test_the_setting_is_named_only_if_the_volumes_are_known_to_have_no_database(results, is_suggested):
    client = SimpleNamespace(call=lambda *_: SearchVolumesResponse(volumes=results))
    site = PlannedWorkload(interrupted=True, interruption_reason="it has a volume", stop_first_volumes=["uploads"])
    database = PlannedWorkload(interrupted=True, interruption_reason="it has a volume")
    suggest_start_first(client, "shop", [site, database])
    assert ("`deploy.update_config.order: start-first`" in site.interruption_reason) is is_suggested
    assert database.interruption_reason == "it has a volume"
