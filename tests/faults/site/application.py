"""A web application as people write them, from the standard library alone: it is a task's whole command.

`POST /order` asks the service `api` by its name; `/chat` is a WebSocket that echoes. Told to stop, it closes its port
at once and finishes what it is answering: a connection that is sent to it after that is lost.
"""

import base64
import hashlib
import json
import os
import signal
import socketserver
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler

SELF = {name: os.environ[f"CLOUDLESS_{name.upper()}"] for name in ("workload", "task_id", "node_id")}
WORK_S = float(os.environ.get("WORK_S", "0"))
answering = set()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        if self.headers["Upgrade"]:
            self.chat()
        else:
            self.answer({"client": self.headers["X-Forwarded-For"] or self.client_address[0]})

    def do_POST(self):
        answering.add(self)
        try:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            time.sleep(WORK_S)
            self.answer({"body": body.decode(), "api": ask_api(body) if self.path == "/order" else None})
        finally:
            answering.discard(self)

    def answer(self, fields):
        body = json.dumps({**SELF, "version": os.environ.get("VERSION", ""), **fields}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def chat(self):
        key = self.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(hashlib.sha1(key.encode()).digest()).decode())
        self.end_headers()
        self.close_connection = True
        while (head := self.rfile.read(6))[:1] == b"\x81":  # a short text, and its mask
            text = bytes(byte ^ head[2 + at % 4] for at, byte in enumerate(self.rfile.read(head[1] & 127)))
            self.wfile.write(bytes([0x81, len(text)]) + text)

    def log_message(self, *_):
        pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


def ask_api(body):
    connection = HTTPConnection("api", 80, timeout=60)
    try:
        connection.request("POST", "/", body)
        return json.load(connection.getresponse())
    finally:
        connection.close()


if __name__ == "__main__":
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    with Server(("", int(os.environ["CLOUDLESS_PORT_HTTP"])), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        signal.sigwait([signal.SIGTERM])
        time.sleep(float(os.environ.get("LINGER_S", "0")))
        server.shutdown()
    while answering:
        time.sleep(0.01)
