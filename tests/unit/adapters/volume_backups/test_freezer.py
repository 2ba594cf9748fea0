"""A container is frozen through a cgroup hierarchy that is mounted."""

import pytest

from cloudless.adapters.volume_backups.freezer import select_container_cgroup

SCOPE = "system.slice/docker-c0ffee.scope"


@pytest.mark.parametrize(
    ("v1_path", "mounts"),
    [(SCOPE, ["freezer", "unified"]), (SCOPE, [""]), ("", [""]), ("", ["unified"])],
    ids=["hybrid", "v1-not-mounted", "v1-not-used", "hybrid-without-freezer"],
)
def test_the_first_mounted_hierarchy_is_selected(tmp_path, v1_path, mounts):
    for mount in mounts:
        (tmp_path / mount / SCOPE / "nested").mkdir(parents=True)
    lines = [f"6:freezer:/{v1_path}", f"0::/{SCOPE}/nested"]
    assert select_container_cgroup(lines, "c0ffee", tmp_path) == tmp_path / mounts[0] / SCOPE
    assert select_container_cgroup(lines, "another", tmp_path) is None
