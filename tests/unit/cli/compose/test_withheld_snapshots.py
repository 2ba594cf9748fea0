"""A local Redis snapshot is withheld only if no agent would take that for a deletion."""

from dataclasses import replace

import pytest

from cloudless.client.compose.writable_folders import local_databases
from cloudless.rpc.v1.database_check_pb2 import FindDatabasesResponse
from tests.unit.core.compose.plan.states import desire


@pytest.mark.parametrize(("level", "withheld"), [("0.13", {}), ("0.14", {"dump.rdb": "Redis"})])
def test_a_snapshot_is_withheld_from_its_feature_level(tmp_path, folder, monkeypatch, level, withheld):
    (folder / "data").mkdir()
    (folder / "data/dump.rdb").write_text("REDIS")
    conversion = desire(tmp_path, {"redis": {"volumes": ["./data:/data"]}}).conversion
    (name,) = conversion.prerequisites.folders
    stored = FindDatabasesResponse(databases=[{"kind": "Redis", "path": "."}])
    monkeypatch.setattr(local_databases, "search_volumes", lambda *_: {name: stored})
    folders = conversion.prerequisites.folders
    folders[name] = replace(folders[name], missing=False)
    local_databases.LocalDatabases(None, "shop", [name], level).mark_folders(conversion)
    assert folders[name].databases == withheld
