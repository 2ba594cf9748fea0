"""Ways from one etcd to another, as etcd's upgrade and downgrade guides have them."""

from __future__ import annotations

import pytest

from cloudless.errors import EtcdRefused
from cloudless.etcd.upgrade_paths import (
    check_snapshot,
    check_version_change,
    find_incompatibility,
    find_join_incompatibility,
)
from cloudless.etcd.version_policy import Version

#  from      to        "" if the guide allows it, else a part of what it asks for first
GUIDES = [
    ("3.5.16", "3.5.33", ""),
    ("3.5.33", "3.5.16", ""),
    ("3.6.14", "3.6.0", ""),
    ("3.4.45", "3.5.33", ""),
    ("3.5.16", "3.6.14", "upgrade every member to 3.5.32"),
    ("3.5.31", "3.6.14", "upgrade every member to 3.5.32"),
    ("3.5.32", "3.6.0", ""),
    ("3.5.32", "3.6.14", ""),
    ("3.6.10", "3.7.1", "upgrade every member to 3.6.11"),
    ("3.6.11", "3.7.1", ""),
    ("3.5.33", "3.7.1", "switch to 3.6 first"),
    ("3.4.45", "3.6.14", "switch to 3.5 first"),
    ("3.6.14", "3.5.33", ""),
    ("3.7.1", "3.6.14", ""),
    ("3.7.1", "3.5.33", "switch to 3.6 first"),
    ("3.7.1", "4.0.0", "different major versions"),
]


@pytest.mark.parametrize(("before", "after", "asked"), GUIDES)
def test_every_way_is_open_or_closed_as_the_guides_say(before: str, after: str, asked: str) -> None:
    obstacle = find_incompatibility(Version.parse(before), Version.parse(after))
    assert (asked in obstacle) if asked else not obstacle
    if asked:
        with pytest.raises(
            EtcdRefused, match=f"etcd {after} cannot use this data directory, which was last used by etcd {before}"
        ) as refused:
            check_version_change(Version.parse(after), Version.parse(before))
        assert "CLOUDLESS_ETCD_BIN" in refused.value.hint
    else:
        check_version_change(Version.parse(after), Version.parse(before))


def test_data_that_no_etcd_ran_on_take_any() -> None:
    check_version_change(Version(3, 7, 1), None)


def test_a_snapshot_needs_its_minor_version_or_a_newer_one() -> None:
    check_snapshot(Version(3, 5, 16), Version(3, 5, 33))
    check_snapshot(Version(3, 6, 14), Version(3, 5, 33))
    with pytest.raises(EtcdRefused, match=r"3\.5\.33 cannot read data that was written by etcd 3\.6\.14"):
        check_snapshot(Version(3, 5, 33), Version(3, 6, 14))


@pytest.mark.parametrize(
    ("joiner", "members", "said"),
    [
        ("3.5.30", ["3.6.14", "3.6.14"], "too old to join them"),
        ("3.5.30", ["3.6.14", "3.5.33"], ""),  # an upgrade under way: they still speak 3.5
        ("3.6.14", ["3.5.16"], "upgrade every member to 3.5.32"),
        ("3.6.14", ["3.5.33"], ""),
        ("3.7.1", ["3.5.33"], "switch to 3.6 first"),
        ("3.5.30", [], ""),
    ],
)
def test_who_joins_must_be_able_to_speak_with_the_members(joiner: str, members: list[str], said: str) -> None:
    misfit = find_join_incompatibility(Version.parse(joiner), map(Version.parse, members))
    assert (said in misfit) if said else not misfit
