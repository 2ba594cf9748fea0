"""restic's errors get the right diagnosis, and their text names the failed object once."""

import asyncio

import pytest

from cloudless import errors
from cloudless.adapters.restic import process
from cloudless.adapters.restic.failures import build_error
from cloudless.adapters.restic.repository import Repository, RepositoryAccess
from cloudless.core.monitoring.notifications.markup import disable_markup
from cloudless.core.monitoring.notifications.messages import shorten
from tests.restic_binary import needs_restic

PATH = "srv/backups/volumes/shop/2f6033ce1b8363d3009d"


@pytest.mark.parametrize("prefix", ["sftp://backup@nas.example:2222//", "s3:https://nas.example:2222/"])
def test_an_unreachable_server_is_readable_in_a_notification(prefix):
    error = build_error(prefix + PATH, 1, ["connection refused"])
    assert disable_markup(shorten(error.message)) == "cannot reach nas.example:2222: connection refused"


def test_the_location_is_not_repeated():
    location = f"sftp://backup@nas.example:22//{PATH}"
    output = f"create repository at {location} failed: unable to open repository at {location}: permission denied"
    assert build_error(location, 1, [output]).message == f"access to {location} was denied: permission denied"


@pytest.mark.parametrize("name", ["bkt", "orange", "signature", "forbidden", "quota-exceeded"])
def test_the_name_of_a_bucket_does_not_affect_the_diagnosis(name):
    message = f'Load(<data/0123456789>, 9, 0) failed: Get "https://example.com/{name}/x": lookup {name}.example.com'
    assert type(build_error("s3:x", 1, [f"{message}: i/o timeout"])) is errors.TargetUnreachable


@pytest.mark.parametrize(
    ("message", "diagnosis"),
    [
        ("Load(<data/0123456789>, 9, 0) failed: download cap exceeded", "limit for downloads"),
        ("could not load snapshots: not authorized to perform: kms:Decrypt", "was denied"),
        ("Save(<data/0123456789>) failed: storage cap exceeded", "is full"),
        ("Save(<data/0123456789>) failed: The provided token has expired.", "temporary credentials"),
        ("Load(<data/0123456789>, 9, 0) failed: an unknown error", "reliably"),
        ("Load(<data/0123456789>, 9, 0) failed: The specified key does not exist.", "damaged data"),
    ],
)
def test_a_failed_request_takes_precedence_over_its_consequences(message, diagnosis):
    assert diagnosis in build_error("s3:x", 1, [message, "id 01234567 not found in repository"]).message


@needs_restic
@pytest.mark.slow
async def test_an_expired_session_token_is_diagnosed():
    async def reject(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(reject, "127.0.0.1") as server:
        names = ("password", "s3_access_key_id", "s3_secret_access_key", "s3_session_token", "s3_region")
        location = f"s3:http://127.0.0.1:{server.sockets[0].getsockname()[1]}/bucket"
        with pytest.raises(errors.TargetFailed, match="temporary credentials"):
            await Repository(RepositoryAccess(location=location, **dict.fromkeys(names, "test"))).exists()


async def test_the_cause_is_not_displaced_by_later_messages(access, tmp_path, monkeypatch):
    binary = tmp_path / "restic"
    binary.write_text("#!/bin/sh\n(echo connection lost; seq -f 'lchown %g: no such file' 2000) >&2\nexit 1\n")
    binary.chmod(0o755)
    monkeypatch.setattr(process, "_get_binary", lambda: binary)
    with pytest.raises(errors.TargetUnreachable, match="connection lost"):
        await Repository(access).restore("0" * 64, tmp_path / "out")
