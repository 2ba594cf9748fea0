"""The conversion of target URLs to restic's locations."""

import pytest

from cloudless.core.backups.volumes.targets import build_access, parse_target, parse_url
from cloudless.errors import InvalidSpec


@pytest.mark.parametrize(
    ("url", "location"),
    [
        ("s3://bucket/a/b/", "s3:https://s3.example/bucket/a/b/cluster"),
        ("sftp://user@host/srv/backups", "sftp://user@host:22//srv/backups/cluster"),
        ("sftp://user@[::1]:23//srv", "sftp://user@[::1]:23//srv/cluster"),
        ("sftp://user@host/~/backups", "sftp://user@host:22/backups/cluster"),
        ("file:///mnt/my backups", "/mnt/my backups/cluster"),
    ],
)
def test_location(url, location):
    target, credentials = parse_target(url, {"AWS_ENDPOINT_URL": "https://s3.example/"})
    assert build_access(target, credentials, "cluster", "password").location == location


@pytest.mark.parametrize(
    "url",
    [
        "",
        "/",
        "relative",
        "/a/../b",
        "/a\nb",
        "rclone:remote",
        "s3://key:swordfish@bucket",
        "sftp://user:swordfish@host/a",
        "sftp://user@-option/a",
        "sftp://user@host:99999/a",
    ],
)
def test_invalid_url_is_rejected_without_being_quoted(url):
    with pytest.raises(InvalidSpec) as raised:
        parse_url(url)
    assert "swordfish" not in str(raised.value)
