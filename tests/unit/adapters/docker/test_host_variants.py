"""Container configurations for hosts with NVIDIA GPUs, SELinux or the Docker snap."""

from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.container_config import build_container_config
from cloudless.adapters.docker.engine_errors import EngineApiError, classify_start_error
from cloudless.adapters.docker.engine_features import EngineFeatures
from cloudless.adapters.docker.engine_info import EngineInfo, read_engine_info
from cloudless.adapters.host import gpus
from cloudless.adapters.host.gpus import prepare_shared_devices
from cloudless.core.model import ContainerSettings, Device, TaskSpec, Volume
from cloudless.core.tasks.gpus import Gpu, GpuVendor
from cloudless.errors import PermanentError
from cloudless.ports import InjectedFiles, StartRequest
from tests.unit.adapters.docker.scripted_engine import serving

SELINUX = {"SecurityOptions": ["name=seccomp,profile=builtin", "name=selinux"]}
CDI = {"DiscoveredDevices": [{"Source": "cdi", "ID": "nvidia.com/gpu=0"}]}
REQUEST = StartRequest(task_id="t1", attempt=1, spec=TaskSpec(image="web:1"))


@pytest.fixture(autouse=True)
def empty_path(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))


async def build_host_config(request, info):
    async with serving() as scripted:
        scripted.more = {"info": info}
        document = build_container_config(request, "a1")
        await EngineFeatures(Engine(scripted.host)).adapt_to_host(request, document)
        return document["HostConfig"]


@pytest.mark.parametrize(
    ("info", "expected"),
    [
        (
            {"DockerRootDir": "/var/lib/docker", "OperatingSystem": "Ubuntu 24.04.1 LTS"},
            EngineInfo(data_dirs=(Path("/var/lib/docker"),)),
        ),
        (
            {"DockerRootDir": "/d", "DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]]},
            EngineInfo(data_dirs=(Path("/d"), Path("/var/lib/containerd"))),
        ),
        *(
            (
                {
                    "DockerRootDir": "/d",
                    "DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]],
                    "Containerd": {"Address": socket},
                },
                EngineInfo(data_dirs=tuple(map(Path, directories))),
            )
            for socket, directories in (
                ("/run/containerd/containerd.sock", ("/d", "/var/lib/containerd")),
                ("/var/run/docker/containerd/containerd.sock", ("/d",)),
            )
        ),
        ({"SecurityOptions": None, "Runtimes": None, "DiscoveredDevices": None}, EngineInfo()),
        (
            {"DockerRootDir": "/var/snap/docker/common/var-lib-docker"},
            EngineInfo(data_dirs=(Path("/var/snap/docker/common/var-lib-docker"),), snap=True),
        ),
        (
            {"DockerRootDir": "/mnt/docker", "OperatingSystem": "Ubuntu Core 22"},
            EngineInfo(data_dirs=(Path("/mnt/docker"),), snap=True),
        ),
        (SELINUX, EngineInfo(selinux=True)),
        ({"Runtimes": {"runc": {}, "nvidia": {}}}, EngineInfo(nvidia=True)),
        ({**CDI, "ServerVersion": "29.2.0"}, EngineInfo(nvidia=True)),
        ({**CDI, "ServerVersion": "28.5.2+dfsg4"}, EngineInfo()),
    ],
)
def test_the_installation_is_recognized(info, expected):
    assert read_engine_info(info) == expected


async def test_nvidia_devices_are_listed_so_that_a_systemd_reload_keeps_them(monkeypatch):
    monkeypatch.setattr(gpus, "SHARED_DEVICES", ("/dev/null", "/dev/zero", "/dev/missing"))
    container = ContainerSettings(devices=(Device(path="/dev/zero"),))
    gpu = Gpu("GPU-a", GpuVendor.NVIDIA, ("/dev/nvidia1",))
    config = await build_host_config(replace(REQUEST, spec=replace(REQUEST.spec, container=container), gpus=(gpu,)), {})
    assert [device["PathOnHost"] for device in config["Devices"]] == ["/dev/zero", "/dev/nvidia1", "/dev/null"]
    assert config["DeviceRequests"][0]["DeviceIDs"] == ["GPU-a"]
    assert "Devices" not in await build_host_config(REQUEST, {})


def test_the_unified_memory_devices_are_created_before_their_first_use(tmp_path):
    (tmp_path / "dev").mkdir()
    (tmp_path / "dev/nvidiactl").touch()
    assert prepare_shared_devices(tmp_path) == ["/dev/nvidiactl"]
    modprobe = tmp_path / "nvidia-modprobe"
    modprobe.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/dev/nvidia-uvm; : > {tmp_path}/dev/nvidia-uvm-tools\n')
    modprobe.chmod(0o755)
    for _ in range(2):
        assert prepare_shared_devices(tmp_path) == ["/dev/nvidiactl", "/dev/nvidia-uvm", "/dev/nvidia-uvm-tools"]
    assert (tmp_path / "dev/nvidia-uvm").read_text() == "--unified-memory --create-nvidia-device-file=0\n"


async def test_with_selinux_the_directories_of_cloudless_are_relabeled_but_host_paths_are_not():
    volumes = (
        Volume(name="data", mount_path="/data", persistent=True),
        Volume(name="site", mount_path="/site", read_only=True),
        Volume(name="logs", mount_path="/logs", host_path="/var/log"),
        Volume(name="cache", mount_path="/cache"),
        Volume(name="colon", mount_path="/a:b", persistent=True),
    )
    request = replace(
        REQUEST,
        spec=replace(REQUEST.spec, volumes=volumes),
        volumes={"data": Path("/agent/v1"), "colon": Path("/agent/v2")},
        sources={"site": Path("/agent/folder")},
        injected_files=(InjectedFiles(directory="/run/cloudless/t1", files={}, targets={"key": "/run/secrets/key"}),),
    )
    config = await build_host_config(request, SELINUX)
    assert config["Binds"] == [
        "/agent/v1:/data:rw,z",
        "/agent/folder:/site:ro,z",
        "/run/cloudless/t1/key:/run/secrets/key:ro,z",
    ]
    assert [mount["Target"] for mount in config["Mounts"]] == ["/logs", "/cache", "/a:b"]
    assert await build_host_config(request, {}) == build_container_config(request, "a1")["HostConfig"]


def test_a_missing_bind_source_is_attributed_to_the_snap_only_if_docker_is_a_snap():
    refused = EngineApiError(400, 'invalid mount config for type "bind": bind source path does not exist: /var/lib/x')
    error = classify_start_error(refused, 0, "", snap=True)
    assert type(error) is PermanentError
    assert error.message.startswith("Docker is installed as a snap")
    assert "snap remove docker" in str(error)
    assert "snap" not in str(classify_start_error(refused, 0, ""))
