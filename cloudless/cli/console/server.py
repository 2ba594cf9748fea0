"""Run the console proxy server.

The server also refreshes the coordinator addresses, renews the user's certificate and opens the browser.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import ssl
import tempfile
import webbrowser
from collections.abc import Callable, Iterator
from html import escape
from ipaddress import ip_address
from pathlib import Path

import click
from loguru import logger

from cloudless.adapters.http.client import HttpClient, NoResponseError
from cloudless.adapters.http.messages import AnyResponse, HttpRequest, HttpResponse
from cloudless.adapters.http.server import HttpServer
from cloudless.cli.console.access_control import RequestAuthorizer
from cloudless.cli.console.coordinator_pool import CoordinatorPool, Probe
from cloudless.cli.console.proxy import Proxy
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.errors import CloudlessError, FieldViolation, InvalidSpec

REFRESH_PERIOD_S = 15.0
REFRESH_RETRY_S = 1.0
RENEW_PERIOD_S = 600.0
STATUS_READY = 200
BROWSER_CONNECTIONS = 6

FindAddresses = Callable[[], list[str]]
"""A blocking function that queries the cluster for the coordinators' HTTP addresses. Raises CloudlessError."""
FindTls = Callable[[], ssl.SSLContext | None]
"""A blocking function that returns the user's TLS context, renewing the certificate if necessary.

Raises CloudlessError.
"""


def check_loopback(address: str) -> str:
    """Verify that the console's listen address is a loopback address, and return the address. Raises InvalidSpec if it
    is not a loopback address.
    """
    try:
        host, _ = split_address(address)
        is_loopback = host == "localhost" or ip_address(host).is_loopback
    except ValueError as error:
        raise InvalidSpec([FieldViolation("--listen", str(error))]) from error
    if not is_loopback:
        text = f"address {address} can be reached from other machines; use a loopback address, such as 127.0.0.1:0"
        raise InvalidSpec([FieldViolation("--listen", text)])
    return address.replace("localhost", "127.0.0.1", 1) if host == "localhost" else address


async def serve(listen: str, find_addresses: FindAddresses, find_tls: FindTls, *, browser: bool) -> None:
    """Serve the console until the process receives SIGINT or SIGTERM.

    Raises PortInUse, or the error from loading the initial certificate.
    """
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    tls = await asyncio.to_thread(find_tls)
    async with contextlib.AsyncExitStack() as stack:
        calls = await stack.enter_async_context(HttpClient(tls, ANY_COORDINATOR))

        async def probe(address: str) -> bool | None:
            try:
                response = await calls.request(address, "GET", "/healthz")
            except NoResponseError:
                return None
            return isinstance(response, HttpResponse) and response.status == STATUS_READY

        coordinators = CoordinatorPool(probe)
        host, _ = split_address(listen)
        proxy: Proxy | None = None

        async def handle_request(request: HttpRequest) -> AnyResponse:
            assert proxy is not None
            return await proxy.handle_request(request)

        server = HttpServer(listen, {}, handle_request)
        await server.start()
        stack.push_async_callback(server.stop)
        authorizer = RequestAuthorizer(host, server.port)
        proxy = Proxy(authorizer, calls, coordinators)
        background_tasks = [
            asyncio.create_task(_refresh_addresses(coordinators, find_addresses)),
            asyncio.create_task(_open_connections(coordinators, probe)),
            asyncio.create_task(_renew_certificate(calls, find_tls)),
            asyncio.create_task(coordinators.watch(lambda: proxy.is_in_use)),
        ]
        stack.push_async_callback(_cancel_tasks, background_tasks)
        click.echo(f"console: {authorizer.url}")
        click.echo(
            "Anyone with this URL can act with your permissions, so do not share it. Press Ctrl-C to stop.", err=True
        )
        if browser:
            stack.enter_context(_open_browser(authorizer.url))
        await stop.wait()


async def _refresh_addresses(coordinators: CoordinatorPool, find_addresses: FindAddresses) -> None:
    while True:
        addresses: list[str] = []
        try:
            addresses = await asyncio.to_thread(find_addresses)
        except CloudlessError as error:
            logger.debug("the coordinators' addresses could not be read: {}", error.message)
        if addresses:
            coordinators.update_addresses(addresses)
        await asyncio.sleep(REFRESH_PERIOD_S if addresses else REFRESH_RETRY_S)


async def _open_connections(coordinators: CoordinatorPool, probe: Probe) -> None:
    """Connect while the browser starts, so that the first page does not wait for TCP and TLS handshakes."""
    await coordinators.wait_for_addresses()
    if coordinators.current:
        await asyncio.gather(*(probe(coordinators.current) for _ in range(BROWSER_CONNECTIONS)))


async def _renew_certificate(calls: HttpClient, find_tls: FindTls) -> None:
    while True:
        await asyncio.sleep(RENEW_PERIOD_S)
        try:
            calls.renew(await asyncio.to_thread(find_tls))
        except CloudlessError as error:
            logger.warning("the certificate could not be renewed: {}", error.message)


async def _cancel_tasks(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@contextlib.contextmanager
def _open_browser(url: str) -> Iterator[None]:
    """Open the console in a web browser. The URL is passed in an HTML redirect file that only the current user can
    read.

    The URL is not passed directly, because other users can see the browser's command line.
    """
    with tempfile.TemporaryDirectory(prefix="cloudless-console-") as directory:
        page = Path(directory) / "open.html"
        page.touch(mode=0o600)
        page.write_text(
            f'<!doctype html><meta charset="utf-8"><meta name="referrer" content="no-referrer">'
            f'<meta http-equiv="refresh" content="0;url={escape(url, quote=True)}"><title>cloudless</title>\n',
            encoding="utf-8",
        )
        webbrowser.open(page.as_uri())
        yield
