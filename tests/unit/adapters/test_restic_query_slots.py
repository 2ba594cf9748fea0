"""The repositories on one server share a limit for concurrent restic commands."""

import pytest

from cloudless.adapters.restic.query_slots import get_query_slots


@pytest.mark.parametrize(
    ("first", "second", "is_shared"),
    [
        ("sftp://u@box.test:23//a/cluster", "sftp://u@box.test:23//b/volumes/1", True),
        ("sftp://u@box.test:23//a", "sftp://u@other.test:23//a", False),
        ("s3:https://s3.test/bucket/a", "s3:https://s3.test/bucket/b", True),
        ("s3:https://s3.test/bucket", "s3:https://other.test/bucket", False),
        ("/mnt/a/cluster", "/mnt/a/probe", True),
    ],
)
def test_the_limit_is_per_server(first, second, is_shared):
    assert (get_query_slots(first) is get_query_slots(second)) is is_shared
