"""A container registry on loopback with one image, for tests of pulling: just the calls that an engine makes.

Engines take a registry at 127.0.0.0/8 without TLS.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

MANIFEST_TYPE = "application/vnd.docker.distribution.manifest.v2+json"
INDEX_TYPE = "application/vnd.docker.distribution.manifest.list.v2+json"
TLS_HANDSHAKE = b"\x16"
TOKEN = "eyJ0.eyJh.c2ln"


class ImageRegistry:
    """Serves `127.0.0.1:PORT/web:1`, made of one layer. While `open` is cleared, layers are not handed out.

    Once `login` is set to `user:password`, whoever logs in otherwise is refused. With a `realm`, such as its own
    `/token`, the login gets a token there, and only the token is taken. `forbidden` maps a path prefix to the body of a
    403 response. With `architectures`, the tag `multi` is a multi-platform image. With `stalls`, a layer download
    stops halfway and its connection stays open.
    """

    def __init__(self, layer: bytes, architectures: tuple[str, ...] = (), config: dict | None = None) -> None:
        self._config = config or {"Cmd": ["true"]}
        self.blobs: dict[str, bytes] = {}
        self.manifest = self._add_image(layer, "amd64")
        self._platforms = {architecture: self._add_image(layer, architecture) for architecture in architectures}
        self.forbidden: dict[str, bytes] = {}
        self.open = threading.Event()
        self.open.set()
        self.stalls = False
        self.is_rate_limited = False
        self.layers_asked = 0
        self.login = ""
        self.realm = ""
        self.redirect_url = ""
        self.asked: list[str] = []
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _handler(self))
        self._server.daemon_threads = True
        self.address = f"127.0.0.1:{self._server.server_port}"
        self.image = f"{self.address}/web:1"

    def _add_image(self, layer: bytes, architecture: str) -> bytes:
        """Store the blobs of an image and return its manifest."""
        packed = gzip.compress(layer, 1, mtime=0)
        config = json.dumps(
            {
                "architecture": architecture,
                "os": "linux",
                "config": self._config,
                "rootfs": {"type": "layers", "diff_ids": [_digest(layer)]},
            }
        ).encode()
        self.blobs |= {_digest(packed): packed, _digest(config): config}
        return json.dumps(
            {
                "schemaVersion": 2,
                "mediaType": MANIFEST_TYPE,
                "config": _describe("application/vnd.docker.container.image.v1+json", config),
                "layers": [_describe("application/vnd.docker.image.rootfs.diff.tar.gzip", packed)],
            }
        ).encode()

    def __enter__(self) -> ImageRegistry:
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.open.set()
        self._server.shutdown()
        self._server.server_close()

    def admits(self, path: str, authorization: str) -> bool:
        self.asked.append(path)
        if not self.login:
            return True
        if self.realm and not path.startswith("/token"):
            return authorization == f"Bearer {TOKEN}"
        return authorization == "Basic " + base64.b64encode(self.login.encode()).decode()

    def find(self, path: str) -> tuple[bytes, str] | None:
        """Return what is at `path`, and its type."""
        if path.startswith("/token"):
            return json.dumps({"access_token": TOKEN}).encode(), "application/json"
        if path == "/v2/":
            return b"{}", "application/json"
        if path.startswith("/v2/web/blobs/"):
            digest = path.rpartition("/")[2]
            if digest in self.blobs and self.blobs[digest][:2] == b"\x1f\x8b":
                self.layers_asked += 1
                self.open.wait()
            return (self.blobs[digest], "application/octet-stream") if digest in self.blobs else None
        if path in ("/v2/web/manifests/1", f"/v2/web/manifests/{_digest(self.manifest)}"):
            return self.manifest, MANIFEST_TYPE
        descriptors = [
            {**_describe(MANIFEST_TYPE, manifest), "platform": {"os": "linux", "architecture": architecture}}
            for architecture, manifest in self._platforms.items()
        ]
        index = json.dumps({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": descriptors}).encode()
        manifests = {_digest(manifest): (manifest, MANIFEST_TYPE) for manifest in self._platforms.values()}
        manifests["multi"] = manifests[_digest(index)] = (index, INDEX_TYPE)
        return manifests.get(path.removeprefix("/v2/web/manifests/"))


def _digest(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def _describe(kind: str, data: bytes) -> dict[str, Any]:
    return {"mediaType": kind, "size": len(data), "digest": _digest(data)}


def _handler(registry: ImageRegistry) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def handle(self) -> None:
            # The containerd image store tries HTTPS first, and falls back to HTTP only after an HTTP response.
            if self.connection.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE:
                self.connection.recv(65_536)
                self.connection.sendall(b"HTTP/1.0 400 Bad Request\r\n\r\n")
            else:
                super().handle()

        def do_GET(self) -> None:
            self._answer(with_body=True)

        def do_HEAD(self) -> None:
            self._answer(with_body=False)

        def _answer(self, *, with_body: bool) -> None:
            if registry.redirect_url:
                self.send_response(307)
                self.send_header("Location", registry.redirect_url + self.path)
                self.send_header("Content-Length", "0")
                return self.end_headers()
            if registry.is_rate_limited:
                return self._send(429, b"{}", "application/json", with_body=with_body)
            for prefix, body in registry.forbidden.items():
                if self.path.startswith(prefix):
                    return self._send(403, body, "application/json", with_body=with_body)
            if not registry.admits(self.path, self.headers.get("Authorization", "")):
                return self._refuse()
            found = registry.find(self.path)
            unknown = {"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}
            data, kind = found or (json.dumps(unknown).encode(), "application/json")
            self._send(200 if found else 404, data, kind, with_body=with_body)

        def _send(self, status: int, data: bytes, kind: str, *, with_body: bool) -> None:
            self.send_response(status)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(data)))
            self.send_header("Docker-Content-Digest", _digest(data))
            self.send_header("Docker-Distribution-Api-Version", "registry/2.0")
            self.end_headers()
            if with_body:
                self.wfile.write(data[: len(data) // 2] if registry.stalls and data[:2] == b"\x1f\x8b" else data)

        def _refuse(self) -> None:
            self.send_response(401)
            bearer = f'Bearer realm="{registry.realm}",service="images",scope="a,b"'
            self.send_header("WWW-Authenticate", bearer if registry.realm else 'Basic realm="registry"')
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            return

    return Handler
