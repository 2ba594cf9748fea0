"""The restic adapter with S3 and SFTP servers."""

import os
import socket
from dataclasses import replace
from urllib.parse import urlsplit

import pytest

from cloudless.adapters.restic.repository import Repository, Timeouts
from cloudless.adapters.restic.ssh import scan_host_keys
from cloudless.errors import TargetFailed, TargetFull, TargetUnreachable
from tests.backup_servers import s3_server, sftp_server
from tests.restic_binary import needs_restic
from tests.restic_repository import create_repository

pytestmark = needs_restic


async def test_an_sftp_target_requires_the_right_client_key_and_host_key(source, tmp_path):
    server = tmp_path / "server"
    with sftp_server(server) as access:
        port = urlsplit(access.location).port
        assert await scan_host_keys("127.0.0.1", port) == access.ssh_known_hosts
        assert not await Repository(access).exists()
        create_repository(server / "repository")
        await Repository(access).restore((await Repository(access).back_up(source)).id, tmp_path / "out")
        assert (tmp_path / "out/volume/rows").read_bytes() == (source / "rows").read_bytes()
        with pytest.raises(TargetFailed, match="was denied"):
            await Repository(replace(access, ssh_private_key=(server / "host").read_text())).exists()
        other_host = f"[127.0.0.1]:{port} {(server / 'client.pub').read_text()}"
        with pytest.raises(TargetFailed, match="cannot verify the identity"):
            await Repository(replace(access, ssh_known_hosts=other_host)).exists()
    with pytest.raises(TargetUnreachable):
        await Repository(access).exists()
    with pytest.raises(TargetUnreachable):
        await scan_host_keys("127.0.0.1", port)


async def test_a_rejected_deletion_is_an_error(source, tmp_path):
    snapshot = await Repository(create_repository(tmp_path / "server/repository")).back_up(source)
    with sftp_server(tmp_path / "server", "-P remove") as access:
        with pytest.raises(TargetFailed, match="credentials for pruning"):
            await Repository(access).forget([snapshot.id], prune=True)
        assert await Repository(access).list_snapshots() == [snapshot]


@pytest.mark.root
@pytest.mark.slow
async def test_a_full_sftp_target_is_reported(source, small_disk):
    (source / "more").write_bytes(os.urandom(2 << 20))
    create_repository(small_disk / "repository")
    with sftp_server(small_disk) as access, pytest.raises(TargetFull):
        await Repository(access).back_up(source)


@pytest.mark.slow
async def test_an_s3_target_stores_backups_and_reports_wrong_credentials_and_outages(source, tmp_path):
    with s3_server(tmp_path / "server") as access:
        await Repository(access).initialize("derived")
        snapshot = await Repository(replace(access, password="derived")).back_up(source)
        reader = Repository(replace(access, s3_access_key_id="reader"))
        await reader.restore(snapshot.id, tmp_path / "out")
        assert (tmp_path / "out/volume/rows").read_bytes() == (source / "rows").read_bytes()
        for denied in (reader, Repository(replace(access, s3_secret_access_key="wrong"))):
            with pytest.raises(TargetFailed, match="was denied"):
                await denied.back_up(source)
        await Repository(access).forget([snapshot.id], prune=True)
        assert await reader.list_snapshots() == []
    with pytest.raises(TargetUnreachable, match="connection refused"):
        await reader.list_snapshots()


async def test_a_server_that_never_responds_is_reported_as_unreachable(access):
    with socket.create_server(("127.0.0.1", 0)) as server:
        silent = replace(access, location=f"rest:http://127.0.0.1:{server.getsockname()[1]}/")
        with pytest.raises(TargetUnreachable, match="no data was transferred"):
            await Repository(silent, timeouts=Timeouts(query_s=0.2)).list_snapshots()
