"""A local webhook and a local SMTP server that record the notifications that they receive."""

import asyncio
import email.policy
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from aiosmtpd.smtp import SMTP

TOKEN = "tiger0in0the0tank"


class _Receiver:
    def __init__(self, host="127.0.0.1"):
        self.host = host
        self.messages = []

    @property
    def titles(self):
        return [message["title"] for message in self.messages]


class Webhook(_Receiver):
    """Responds with `status`. `heartbeats` counts the GET requests. `arrivals` adds each message's monotonic time."""

    status = 200
    heartbeats = 0

    def __init__(self, host="127.0.0.1", port=0):
        super().__init__(host)
        self._port = port

    def __enter__(self):
        webhook = self
        self.arrivals = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                webhook.arrivals.append((time.monotonic(), message))
                webhook.messages.append(message)
                self.respond()

            def do_GET(self):
                webhook.heartbeats += 1
                self.respond()

            def respond(self):
                self.send_response_only(webhook.status)
                self.end_headers()

        self._server = ThreadingHTTPServer((self.host, self._port), Handler)
        self.url = f"json://{self.host}:{self._server.server_port}/{TOKEN}"
        self.http_url = self.url.replace("json:", "http:")
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *exception):
        self._server.shutdown()
        self._server.server_close()


class Mailbox(_Receiver):
    def __enter__(self):
        self._loop = loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=loop.run_forever, daemon=True)
        self._thread.start()
        listen = loop.create_server(lambda: SMTP(self, hostname="mail.test", loop=loop), self.host, 0)
        self._server = asyncio.run_coroutine_threadsafe(listen, loop).result()
        port = self._server.sockets[0].getsockname()[1]
        self.url = f"mailto://{self.host}:{port}?from=cluster@example.com&to=ops@example.com"
        return self

    def __exit__(self, *exception):
        self._loop.call_soon_threadsafe(self._server.close)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        self.messages.append({"title": str(mail["Subject"]), "message": mail.get_content()})
        return "250 OK"
