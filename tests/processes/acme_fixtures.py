"""The setup that `test_acme` shares with other test modules."""

import asyncio
import json
import shutil
import subprocess
import time
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from cloudless.adapters.acme.models import Account, AcmeFailed
from cloudless.adapters.acme.session import AcmeSession
from cloudless.adapters.pki.server_certificates import build_root, new_key_pem, sign_host
from cloudless.cli.doctor.coordinator_facts import can_connect
from tests.free_ports import free_ports
from tests.waiting import until


@asynccontextmanager
async def answering(respond):
    async def handle(request):
        return respond(request)

    runner, (port,) = web.ServerRunner(web.Server(handle)), free_ports(1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    try:
        yield port
    finally:
        await runner.cleanup()


async def settled(rig, host="app.test"):
    await until(lambda: rig.state(host) not in ("PENDING", "RENEWING") or rig.set_aside.describe())
    assert not rig.set_aside.describe()
    return rig.status(host)


@asynccontextmanager
async def run_pebble(directory, resolver, http_port, **env):
    """Yield the URL of the ACME directory, and the root certificate of its server."""
    key, root_key, now_ms = new_key_pem(), new_key_pem(), int(time.time() * 1000)
    root, address, pem = build_root(root_key, now_ms), f"127.0.0.1:{free_ports(1)[0]}", directory / "server.pem"
    pem.write_text(sign_host("127.0.0.1", key, root, root_key, now_ms).pem + key.decode())
    config = {"listenAddress": address, "certificate": str(pem), "privateKey": str(pem), "httpPort": http_port}
    (directory / "config").write_text(json.dumps({"pebble": config}))
    command = [shutil.which("pebble"), "-strict", "-config", directory / "config", "-dnsserver", resolver]
    pebble = await asyncio.create_subprocess_exec(
        *command, env={"PEBBLE_VA_NOSLEEP": "1", **env}, stdout=subprocess.DEVNULL
    )
    try:
        await until(lambda: can_connect(address))
        yield f"https://{address}/dir", root
    finally:
        pebble.kill()
        await pebble.wait()


async def failure_at(directory):
    with pytest.raises(AcmeFailed) as caught:
        await AcmeSession(Account(directory, new_key_pem())).sign_in()
    return caught.value.failure
