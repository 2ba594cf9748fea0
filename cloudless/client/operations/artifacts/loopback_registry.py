"""A short-lived registry on the loopback interface, which receives one image from the local Docker engine.

It implements only the push requests of the OCI distribution protocol, and never serves the content of a blob. Every
request needs a random password. Blobs are verified and written to a spool directory.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import secrets
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

from cloudless.core.artifacts.docker_save_archive import DOCUMENT_BYTES_MAX
from cloudless.core.artifacts.index_encoding import CHUNK_BYTES, Blob

PREFERRED_PORT = 47380
"""Docker caches the digests of small layers per registry address, so a stable port avoids compressing them again."""
REPOSITORY = "cloudless-push"
USERNAME = "cloudless"
CONNECTIONS_MAX = 64
IDLE_TIMEOUT_S = 120.0
_LINE_BYTES_MAX = 256
_TLS_HANDSHAKE = b"\x16"
_PATH = re.compile(rf"/v2/{REPOSITORY}/(?P<kind>blobs/uploads|blobs|manifests)/(?P<name>[\w:.-]*)")


@dataclass(slots=True)
class _Upload:
    path: Path
    checksum: Any = field(default_factory=hashlib.sha256)
    size_bytes: int = 0


class LoopbackRegistry:
    """Listens while its `with` block runs. `blobs` and `paths` describe the received blobs, keyed by SHA-256.

    Docker skips a blob if `is_reported_as_present` returns true for its hash. `is_authenticated` is true once a client
    has presented the password, and `disk_error` is set if a blob could not be written.
    """

    def __init__(self, spool: Path) -> None:
        self.password = secrets.token_hex(16)
        self.is_reported_as_present: Callable[[str], bool] = lambda sha256: False
        self.blobs: dict[str, Blob] = {}
        self.paths: dict[str, Path] = {}
        self.manifests: dict[str, bytes] = {}
        self.is_authenticated = False
        self.disk_error: OSError | None = None
        self.spool = spool
        self.uploads: dict[str, _Upload] = {}
        self._connections: dict[socket.socket, threading.Thread] = {}

    def __enter__(self) -> LoopbackRegistry:
        try:
            self._listener = socket.create_server(("127.0.0.1", PREFERRED_PORT))
        except OSError:
            self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)  # On Linux, this interrupts `accept`.
        self._acceptor.join()
        self._listener.close()
        for connection, thread in list(self._connections.items()):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
            thread.join()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                if len(self._connections) >= CONNECTIONS_MAX:
                    connection.close()
                    continue
                thread = threading.Thread(target=self._serve, args=(connection,), daemon=True)
                self._connections[connection] = thread
                thread.start()

    def _serve(self, connection: socket.socket) -> None:
        try:
            with connection, suppress(OSError, ValueError):
                connection.settimeout(IDLE_TIMEOUT_S)
                if connection.recv(1, socket.MSG_PEEK) == _TLS_HANDSHAKE:
                    # Docker tries HTTPS first, and switches to HTTP if it gets an HTTP response.
                    connection.recv(CHUNK_BYTES)
                    connection.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
                else:
                    _RequestHandler(connection, self)
        finally:
            del self._connections[connection]


class _RequestHandler(BaseHTTPRequestHandler):
    """Serves the requests of one connection."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def __init__(self, connection: socket.socket, registry: LoopbackRegistry) -> None:
        self._registry = registry
        super().__init__(connection, ("127.0.0.1", 0), None)  # type: ignore[arg-type]

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing, because the library never prints."""

    def _dispatch(self) -> None:
        credentials = base64.b64encode(f"{USERNAME}:{self._registry.password}".encode())
        if not hmac.compare_digest(self.headers.get("Authorization", "").encode(), b"Basic " + credentials):
            return self._reject(HTTPStatus.UNAUTHORIZED, {"WWW-Authenticate": 'Basic realm="cloudless"'})
        self._registry.is_authenticated = True
        path, _, query = self.path.partition("?")
        kind, name = match.group("kind", "name") if (match := _PATH.fullmatch(path)) else (path, "")
        match self.command, kind:
            case "GET", "/v2/":
                self._respond(HTTPStatus.OK)
            case "HEAD", "blobs":
                self._describe_blob(name.removeprefix("sha256:"))
            case "POST", "blobs/uploads":
                self._start_upload()
            case "PATCH" | "PUT", "blobs/uploads" if name in self._registry.uploads:
                self._continue_upload(name, parse_qs(query).get("digest", [""])[0])
            case "PUT", "manifests":
                self._store_manifest()
            case _:
                self._reject(HTTPStatus.NOT_FOUND)

    do_DELETE = do_GET = do_HEAD = do_PATCH = do_POST = do_PUT = _dispatch

    def _describe_blob(self, sha256: str) -> None:
        blob = self._registry.blobs.get(sha256)
        if blob is None and not self._registry.is_reported_as_present(sha256):
            return self._respond(HTTPStatus.NOT_FOUND)
        # Docker only copies the size to the manifest, whose sizes are not used.
        size = str(blob.size_bytes if blob is not None else 1)
        self._respond(HTTPStatus.OK, {"Content-Length": size, "Docker-Content-Digest": f"sha256:{sha256}"})

    def _start_upload(self) -> None:
        name = secrets.token_hex(8)
        self._registry.uploads[name] = _Upload(self._registry.spool / name)
        self._confirm_upload(name)

    def _continue_upload(self, name: str, digest: str) -> None:
        registry, upload = self._registry, self._registry.uploads[name]
        try:
            with upload.path.open("ab") as file:
                for chunk in self._read_body():
                    file.write(chunk)
                    upload.checksum.update(chunk)
                    upload.size_bytes += len(chunk)
        except (ConnectionError, TimeoutError):
            raise
        except OSError as error:
            registry.disk_error = error
            return self._reject(HTTPStatus.INSUFFICIENT_STORAGE)
        if self.command == "PATCH":
            return self._confirm_upload(name)
        del registry.uploads[name]
        sha256 = upload.checksum.hexdigest()
        if digest != f"sha256:{sha256}":
            return self._reject(HTTPStatus.BAD_REQUEST)
        registry.paths[sha256], registry.blobs[sha256] = upload.path, Blob(sha256, upload.size_bytes)
        location = f"/v2/{REPOSITORY}/blobs/{digest}"
        self._respond(HTTPStatus.CREATED, {"Location": location, "Docker-Content-Digest": digest})

    def _confirm_upload(self, name: str) -> None:
        last_byte = max(0, self._registry.uploads[name].size_bytes - 1)
        location = f"/v2/{REPOSITORY}/blobs/uploads/{name}"
        self._respond(
            HTTPStatus.ACCEPTED, {"Location": location, "Docker-Upload-UUID": name, "Range": f"0-{last_byte}"}
        )

    def _store_manifest(self) -> None:
        manifest = b""
        for chunk in self._read_body():
            if len(manifest := manifest + chunk) > DOCUMENT_BYTES_MAX:
                return self._reject(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        sha256 = hashlib.sha256(manifest).hexdigest()
        self._registry.manifests[sha256] = manifest
        self._respond(HTTPStatus.CREATED, {"Docker-Content-Digest": f"sha256:{sha256}"})

    def _read_body(self) -> Iterator[bytes]:
        if self.headers.get("Transfer-Encoding") != "chunked":
            yield from self._read_exactly(int(self.headers.get("Content-Length", 0)))
            return
        while size_bytes := int(self.rfile.readline(_LINE_BYTES_MAX), 16):
            yield from self._read_exactly(size_bytes)
            self.rfile.readline(_LINE_BYTES_MAX)
        self.rfile.readline(_LINE_BYTES_MAX)

    def _read_exactly(self, size_bytes: int) -> Iterator[bytes]:
        while size_bytes > 0:
            if not (chunk := self.rfile.read(min(size_bytes, CHUNK_BYTES))):
                raise ConnectionResetError
            size_bytes -= len(chunk)
            yield chunk

    def _reject(self, status: HTTPStatus, headers: dict[str, str] | None = None) -> None:
        """Respond and close the connection, because the request's body may be unread."""
        self._respond(status, {"Connection": "close", **(headers or {})})

    def _respond(self, status: HTTPStatus, headers: dict[str, str] | None = None) -> None:
        self.send_response_only(status)
        defaults = {"Docker-Distribution-API-Version": "registry/2.0", "Content-Length": "0"}
        for name, value in (defaults | (headers or {})).items():
            self.send_header(name, value)
        self.end_headers()
