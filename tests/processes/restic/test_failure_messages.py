"""The text of restic's errors names the failed object once."""

import pytest

from cloudless.adapters.restic.failures import build_error
from cloudless.core.notifications.markup import disable_markup
from cloudless.core.notifications.messages import shorten

PATH = "srv/backups/volumes/shop/2f6033ce1b8363d3009d"


@pytest.mark.parametrize("prefix", ["sftp://backup@nas.example:2222//", "s3:https://nas.example:2222/"])
def test_an_unreachable_server_is_readable_in_a_notification(prefix):
    error = build_error(prefix + PATH, 1, ["connection refused"])
    assert disable_markup(shorten(error.message)) == "cannot reach nas.example:2222: connection refused"


def test_the_location_is_not_repeated():
    location = f"sftp://backup@nas.example:22//{PATH}"
    output = f"create repository at {location} failed: unable to open repository at {location}: permission denied"
    assert build_error(location, 1, [output]).message == f"access to {location} was denied: permission denied"
