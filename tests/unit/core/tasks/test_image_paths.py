"""Which mount covers a path that an image declares."""

import pytest

from cloudless.core.manifest.warnings import find_volume_warnings
from cloudless.core.model import ContainerSettings, TaskSpec, Volume
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted, normalize_paths

SPEC = TaskSpec(
    volumes=(
        Volume(name="lib", mount_path="/var/lib", persistent=True),
        Volume(name="part", mount_path="/srv/", persistent=True, claim="c", sub_path="site"),
        Volume(name="host", mount_path="/host", host_path="/mnt/host"),
        Volume(name="closed", mount_path="/var/lib/closed", persistent=True, read_only=True),
        Volume(name="scratch", mount_path="/var/lib/scratch"),
    ),
    container=ContainerSettings(tmpfs={"/var/lib/run": ""}),
)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/var/lib", ("lib", ".", True)),
        ("/var/lib/db/data", ("lib", "db/data", False)),
        ("/srv", ("part", "site", True)),
        ("/srv/uploads", ("part", "site/uploads", False)),
        ("/host/data", ("host", "data", False)),
        ("/var/library", None),
        ("/var", None),
        ("/var/lib/closed/data", None),
        ("/var/lib/scratch/data", None),
        ("/var/lib/run/data", None),
    ],
)
def test_only_the_innermost_mount_covers_a_path_and_only_if_it_is_writable_and_lasting(path, expected):
    cover = find_enclosing_mount(SPEC, path)
    assert (cover and (cover.volume.name, cover.path, cover.is_exact)) == expected


def test_mounts_of_every_kind_count_as_mounted():
    assert [is_mounted(SPEC, path) for path in ("/srv", "/var/lib/run", "/var/lib/db")] == [True, True, False]


def test_paths_are_normalized_as_docker_does():
    assert normalize_paths(["/a/b/", "a", "//a/../c", "/", "/a"]) == ["/a", "/a/b", "/c"]


@pytest.mark.parametrize(
    ("before", "after", "sub_path", "advice"),
    [
        ("/var/lib/db", "/var/lib/db/data", "", ["set `subPath: data`"]),
        ("/var/lib/db", "/var/lib/db/data", "data", []),
        ("/var/lib/db/data", "/var/lib/db", "", ["keep `mountPath: /var/lib/db/data`"]),
        ("/var/lib/db", "/var/lib/db/", "", []),
        ("/var/lib/db", "/var/lib/db2", "", []),
    ],
)
def test_moving_a_mount_between_a_path_and_its_parent_causes_a_warning(before, after, sub_path, advice):
    old = Volume(name="data", mount_path=before, persistent=True)
    new = Volume(name="data", mount_path=after, persistent=True, sub_path=sub_path)
    warnings = find_volume_warnings([new], [old], lambda volume: [volume.name])
    assert [warning.partition("to keep using the files, ")[2] for warning in warnings] == advice
