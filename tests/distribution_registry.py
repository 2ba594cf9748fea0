"""The reference registry (`docker-registry`) on loopback, with its access log."""

import json
import re
import shutil
import signal
import subprocess
import uuid
from queue import SimpleQueue
from threading import Thread

import bcrypt
import pytest
import requests

from tests.docker_engine import image_layer
from tests.processes.image_registry import ImageRegistry

USER, PASSWORD = "ci", "registry-password"


class DistributionRegistry:
    """With `is_private`, the registry requires USER and PASSWORD. `tls` contains the paths `certificate` and `key`."""

    def __init__(self, directory, *, is_private=False, tls=None):
        if shutil.which("docker-registry") is None:
            pytest.skip("docker-registry is not installed; run scripts/install-test-packages")
        config = {"version": "0.1", "storage": {"inmemory": {}}, "http": {"addr": "127.0.0.1:0", "tls": tls or {}}}
        if is_private:
            (directory / "htpasswd").write_text(
                f"{USER}:{bcrypt.hashpw(PASSWORD.encode(), bcrypt.gensalt(4)).decode()}"
            )
            config["auth"] = {"htpasswd": {"realm": "test", "path": str(directory / "htpasswd")}}
        (directory / "registry.yaml").write_text(json.dumps(config))
        command = ["docker-registry", "serve", directory / "registry.yaml"]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        matches = (re.search(r"listening on ([\d.:]+)", line) for line in self._process.stdout)
        self.address = next(filter(None, matches))[1]
        self._lines = SimpleQueue()
        self._reader = Thread(target=lambda: [self._lines.put(line) for line in self._process.stdout], daemon=True)
        self._reader.start()
        self._url = f"{'https' if tls else 'http'}://{self.address}"
        self._session = requests.Session()
        self._session.auth, self._session.trust_env = (USER, PASSWORD), False
        self._session.verify = tls["certificate"] if tls else True

    def close(self):
        self._session.close()
        self._process.kill()
        self._process.wait()
        self._reader.join()
        self._process.stdout.close()

    def freeze(self):
        self._process.send_signal(signal.SIGSTOP)

    def push(self, name, mark, architectures=(), config=None):
        """Push an image with `mark` in /etc/mark, or an empty one. Return its digest. `architectures` adds an index."""
        repository, _, tag = name.partition(":")
        url = f"{self._url}/v2/{repository}"
        with ImageRegistry(image_layer(mark) if mark else bytes(1024), architectures, config) as source:
            for digest, blob in source.blobs.items():
                location = self._session.post(f"{url}/blobs/uploads/").headers["Location"]
                self._session.put(location, blob, params={"digest": digest}).raise_for_status()
            manifest, media_type = source.find(f"/v2/web/manifests/{'multi' if architectures else '1'}")
            for child in json.loads(manifest).get("manifests", ()):
                self._put(f"{url}/manifests/{child['digest']}", *source.find(f"/v2/web/manifests/{child['digest']}"))
        return self._put(f"{url}/manifests/{tag}", manifest, media_type)

    def take_requests(self):
        """Return the method, path and status of the requests in the access log since the last call."""
        marker, lines = uuid.uuid4().hex, []
        self._session.get(f"{self._url}/{marker}")
        while f"GET /{marker} HTTP" not in (line := self._lines.get(timeout=30)):
            lines.append(line)
        return [" ".join(entry) for entry in re.findall(r'"(\w+) (\S+) HTTP/[\d.]+" (\d+)', "".join(lines))]

    def _put(self, url, manifest, media_type):
        response = self._session.put(url, manifest, headers={"Content-Type": media_type})
        response.raise_for_status()
        return response.headers["Docker-Content-Digest"]
