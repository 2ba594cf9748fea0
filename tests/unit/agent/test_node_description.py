"""What an agent says of its node's GPUs."""

from types import SimpleNamespace

import pytest

from cloudless.adapters.docker.engine_info import read_engine_info
from cloudless.agent.node_description import NodeDescription
from cloudless.core.model import NodeInfo, Resources
from cloudless.core.tasks.gpus import Gpu, GpuVendor
from cloudless.core.tasks.node_features import CONTAINER_GPUS, GPUS, LIMIT_CONTAINER_MEMORY

NVIDIA, AMD = Gpu("GPU-a", GpuVendor.NVIDIA), Gpu("GPU-b", GpuVendor.AMD, ("/dev/null",))
CLOSED = Gpu("GPU-c", GpuVendor.AMD, ("/dev/null", "/dev/not-for-us"))


@pytest.fixture(autouse=True)
def empty_path(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))


def describe(*gpus, counted=0, runtimes=("runc",), limits_memory=True, **more):
    fine = SimpleNamespace(fault="", volumes=(), features=(), paths=(), gpus=gpus)
    engine_info = read_engine_info({"Runtimes": runtimes, "MemoryLimit": limits_memory})
    docker = SimpleNamespace(offered=True, engine_info=engine_info, volume_drivers=())
    start = NodeInfo(id="n1", capacity=Resources(gpus=counted))
    trash = SimpleNamespace(fault="", describe=tuple)
    return NodeDescription(start, fine, docker, fine, fine, trash, fine, fine, **more).read()


@pytest.mark.parametrize(
    ("gpus", "counted", "runtimes", "able"),
    [
        ((), 0, (), {GPUS, CONTAINER_GPUS}),
        ((NVIDIA,), 1, ("runc", "nvidia"), {GPUS, CONTAINER_GPUS}),
        ((NVIDIA,), 1, ("runc",), {GPUS}),
        ((AMD,), 1, ("runc",), {GPUS, CONTAINER_GPUS}),
        ((AMD,), 2, ("runc",), set()),
        ((CLOSED,), 1, ("runc",), {CONTAINER_GPUS}),
    ],
)
def test_a_node_says_whether_it_can_hand_them_over_and_why_not(gpus, counted, runtimes, able):
    info = describe(*gpus, counted=counted, runtimes=runtimes)
    assert set(info.capabilities) == able
    assert set(info.unable) == {GPUS, CONTAINER_GPUS} - able


def test_a_driver_that_is_loaded_late_counts_unless_the_operator_says_how_many_there_are():
    assert describe(NVIDIA, counts_gpus=True).capacity.gpus == 1
    assert describe(NVIDIA).capacity.gpus == 0


def test_nvidias_hook_is_enough_to_give_gpus_to_containers(tmp_path):
    assert "install the NVIDIA Container Toolkit" in describe(NVIDIA, counted=1).unable[CONTAINER_GPUS]
    (tmp_path / "nvidia-container-runtime-hook").touch(0o755)
    assert CONTAINER_GPUS in describe(NVIDIA, counted=1).capabilities


def test_a_node_reports_that_docker_cannot_limit_memory():
    assert set(describe(limits_memory=False).unable) == {LIMIT_CONTAINER_MEMORY}
