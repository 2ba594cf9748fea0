"""GPUs are known by the names that their vendors' programs take; the files are as the drivers write them."""

from cloudless.adapters.host.gpus import find_gpus
from cloudless.core.tasks.gpus import Gpu, GpuVendor

NVIDIA = """Model: \t\t NVIDIA GeForce RTX 3090
IRQ:   \t\t 130
GPU UUID: \t {uuid}
Video BIOS: \t 94.02.42.00.a9
Bus Location: \t 0000:{bus}:00.0
Device Minor: \t {minor}
GPU Excluded:\t No
"""
AMD = "cpu_cores_count 0\nsimd_count 304\nunique_id {unique}\ndrm_render_minor {minor}\nnum_sdma_engines 2\n"
UUID = "GPU-4a4b3ef0-97fb-4f2e-8a6c-0d0b5f1a2c3d"


def write(root, path, text=""):
    (root / path).parent.mkdir(parents=True, exist_ok=True)
    (root / path).write_text(text)


def test_a_machine_without_any_has_none(tmp_path):
    assert find_gpus(tmp_path) == ()


def test_nvidias_are_known_by_uuid_once_they_have_one(tmp_path):
    for bus, minor, uuid in (("01", 1, UUID), ("02", 0, "GPU-????????-????-????-????-????????????")):
        text = NVIDIA.format(uuid=uuid, bus=bus, minor=minor)
        write(tmp_path, f"proc/driver/nvidia/gpus/0000:{bus}:00.0/information", text)
        write(tmp_path, f"dev/nvidia{minor}")
    group = (tmp_path / "dev/nvidia1").stat().st_gid
    groups = (group,) if group else ()  # a task joins the group of the device file, unless that is root's group
    assert find_gpus(tmp_path) == (Gpu(UUID, GpuVendor.NVIDIA, ("/dev/nvidia1",), groups),)


def test_amds_are_known_by_unique_id_or_by_place_with_the_devices_that_a_container_needs(tmp_path):
    nodes = {0: (0, 0), 1: (0xA1B2, 128), 2: (0, 129), 10: (0xC3, 130)}
    for number, (unique, minor) in nodes.items():
        text = AMD.format(unique=unique, minor=minor)
        write(tmp_path, f"sys/class/kfd/kfd/topology/nodes/{number}/properties", text)
    for name in ("kfd", "dri/renderD128", "dri/renderD129"):
        write(tmp_path, f"dev/{name}")
    assert [(gpu.id, gpu.devices) for gpu in find_gpus(tmp_path)] == [
        ("GPU-000000000000a1b2", ("/dev/kfd", "/dev/dri/renderD128")),
        ("1", ("/dev/kfd", "/dev/dri/renderD129")),
    ]
