"""A slow Docker engine gets CPU time, and keeps the work that it has done."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.adapters.docker.engine import EngineLimits
from cloudless.adapters.docker.engine_errors import EngineUnavailableError
from cloudless.adapters.docker.networks import LABEL_OWNER, Networks
from cloudless.adapters.docker.start_prerequisites import resume_while_slow
from cloudless.adapters.docker.storage.overlay_layer import OverlayLayer
from cloudless.adapters.host import process_priority
from tests.harness.virtual_time import virtually


@virtually
async def test_a_start_continues_after_a_timeout_unless_its_task_is_stopped():
    engine, stopped = SimpleNamespace(limits=EngineLimits(), is_listening=AsyncMock()), asyncio.Event()
    start = AsyncMock(side_effect=[EngineUnavailableError("timeout"), "started"] * 3)
    assert await resume_while_slow(engine, start, stopped, lambda: False) == "started"
    stopped.set()
    assert await resume_while_slow(engine, start, stopped, lambda: True) == "started"
    with pytest.raises(EngineUnavailableError):
        await resume_while_slow(engine, start, stopped, lambda: False)


async def test_the_network_of_a_task_without_a_container_is_kept():
    rows = [{"Id": name, "Name": name, "Labels": {LABEL_OWNER: "node"}} for name in ("shop", "old")]
    client = Mock(networks=lambda: rows, containers=lambda all: [])
    networks = Networks(SimpleNamespace(call=AsyncMock(side_effect=lambda work: work(client))), "")
    for _ in range(2):
        await networks.sweep(["node"], ["shop"])
    client.remove_network.assert_called_once_with("old")


def test_only_a_default_weight_is_raised_and_restored(tmp_path, monkeypatch):
    for unit, weight in (("docker.service", "100"), ("containerd.service", "300")):
        (tmp_path / unit).mkdir()
        (tmp_path / unit / "cpu.weight").write_text(weight)
    monkeypatch.setattr(
        process_priority, "_find_unit_cgroups", lambda: {tmp_path: tmp_path / "cloudless-agent.service"}
    )
    monkeypatch.setattr(process_priority, "_write_control", lambda path, value: path.write_text(str(value)))
    for is_raised, expected in ((True, {"4999", "300"}), (False, {"100", "300"})):
        process_priority.set_docker_priority(is_raised=is_raised)
        assert {path.read_text() for path in tmp_path.glob("*/cpu.weight")} == expected


def test_a_restart_skips_only_the_directories_that_equal_those_of_the_image(tmp_path):
    for layer in ("lower", "upper"):
        (tmp_path / layer / "run/app").mkdir(parents=True)
        (tmp_path / layer / "file").write_text(layer)
    (tmp_path / "upper/run/app").chmod(0o1777)
    (tmp_path / "upper/new").mkdir()
    layer = OverlayLayer(f"{tmp_path}/upper", [f"{tmp_path}/init", f"{tmp_path}/lower"])
    assert [path for path in ("/run", "/run/app", "/file", "/new") if layer.is_image_directory(path)] == ["/run"]
