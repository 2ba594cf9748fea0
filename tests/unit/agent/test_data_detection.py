"""Only files with content outside of temporary directories count as the data of an image volume."""

from types import SimpleNamespace

import pytest

from cloudless.agent.state.volumes import VolumeStore, volume_path
from cloudless.agent.tasks.image_volumes.data_detection import contains_data
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.image_volumes.database_scanner import DatabaseScanner
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import Ledger
from cloudless.agent.tasks.image_volumes.local_volume_store import ImageVolumeStore
from cloudless.core.model import HeldVolume
from cloudless.core.volumes.image_volumes import build_subdirectory_name


@pytest.mark.parametrize(
    ("path", "content", "expected"),
    [
        ("/data", "x", True),
        ("/data", "", False),
        ("/tmp", "x", False),
        ("/var/log/app", "x", False),
        ("/runner", "x", True),
    ],
)
def test_a_nested_file(tmp_path, path, content, expected):
    directory = tmp_path / build_subdirectory_name(path) / "a" / "b"
    directory.mkdir(parents=True)
    (directory / "file").write_text(content)
    (directory / "loop").symlink_to(tmp_path)
    assert contains_data(tmp_path) is expected


@pytest.mark.parametrize(("path", "expected"), [("/data", True), ("/tmp", False)])
def test_a_file_that_is_still_in_a_docker_volume(tmp_path, path, expected):
    for name in ("volume", "docker"):
        (tmp_path / name).mkdir()
    (tmp_path / "docker" / "file").write_text("x")
    assert contains_data(tmp_path / "volume", {path: tmp_path / "docker"}) is expected


async def start_and_scan(data_dir):
    """Return whether a new agent process reports the file in an image volume, and the database in a named volume."""
    volumes = VolumeStore(data_dir, lambda: None)
    await volumes.load("agent")
    for volume_id, name in (("image", "app.image-volumes.0"), ("named", "data")):
        await volumes.open_volume(HeldVolume(id=volume_id, namespace="shop", name=name, created_at_ms=1))
    tasks = {"db": SimpleNamespace(desired=SimpleNamespace(keeps_image_volumes=True, volume_ids={"data": "named"}))}
    state = ImageVolumeState(Ledger(data_dir), ImageVolumeStore(data_dir, volumes), lambda: tasks)
    await DatabaseScanner(state, volumes).scan()
    image, named = volumes.volumes
    return image.has_data, bool(named.database)


async def test_the_first_scan_finds_data_in_an_existing_directory(tmp_path):
    for volume_id, name in (("image", "%2Fdata/upload"), ("named", "data/PG_VERSION")):
        path = volume_path(tmp_path, volume_id) / name
        path.parent.mkdir(parents=True)
        path.write_text("17")
    assert await start_and_scan(tmp_path) == (True, True)
