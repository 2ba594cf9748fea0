"""A query waits for a restarted agent to adopt its proxy, and explains a log that stays off."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.agent.network.proxy.proxy import Proxy
from cloudless.core.network.proxy.served_routes import RequestLogging
from cloudless.errors import HostNotReady
from cloudless.settings import AgentSettings
from tests.unit.agent.request_log.storing_node import serve


@pytest.mark.parametrize(
    ("is_enabled", "starts", "reason"),
    [(True, True, ""), (True, False, "it is not running"), (False, True, "CLOUDLESS_PROXY_REQUEST_LOG is false")],
)
async def test_the_reason_is_determined_after_the_first_attempt_to_serve(tmp_path, is_enabled, starts, reason):
    settings = AgentSettings(node_id="n1", data_dir=tmp_path, proxy_request_log=is_enabled)
    proxy = Proxy(settings, SimpleNamespace(), Mock(), kernel_mode=False)

    async def reconcile():
        if not starts:
            raise HostNotReady("the port is in use")
        proxy._supervisor._caddy = Mock(metadata=SimpleNamespace(http_port=80, https_port=443))
        proxy._supervisor.loaded = (RequestLogging(),) if is_enabled else ()
        return ""

    proxy._plan, proxy._reconcile, proxy._close_exposed_upstreams = (serve(),), reconcile, AsyncMock()
    running = asyncio.create_task(proxy._run_reconciliation())
    await proxy.wait_for_request_log()
    running.cancel()
    await asyncio.wait([running])
    assert proxy.explain_request_log_off().partition(";")[0] == reason
