"""Only files with content outside of temporary directories count as the data of an image volume."""

import pytest

from cloudless.agent.tasks.image_volumes.data_detection import contains_data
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
