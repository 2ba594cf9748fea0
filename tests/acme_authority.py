"""A real ACME authority for tests: Caddy's `acme_server`, at an address of the test's choice.

It validates at port 80 of whatever the system's resolver says. So its requests are led through a relay in the same
process, which takes them to `validate_at` instead, and asks `resolver`: the machine's own is never asked.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.free_ports import free_ports
from tests.waiting import DEADLINE_S


@dataclass
class AcmeAuthority:
    """Use it in `with`. `root_file` is what both its own server and what it issues are trusted by.

    Give `validate_at`, the address:port that answers all challenges, or `resolver`, the address:port of a name server
    that knows the hosts. `prefix` is put before the command: ["nsenter", "--net=…"].
    """

    caddy: Path
    folder: Path
    address: str = "127.0.0.1"
    validate_at: str = ""
    resolver: str = ""
    prefix: Sequence[str] = ()
    lifetime: str = "12h"
    port: int = field(default_factory=lambda: free_ports(1)[0])

    @property
    def directory(self) -> str:
        return f"https://{self.address}:{self.port}/acme/local/directory"

    @property
    def root_file(self) -> Path:
        return self.folder / "data/pki/authorities/local/root.crt"

    def __enter__(self) -> AcmeAuthority:
        assert self.validate_at or self.resolver, "where is it to validate?"
        self.folder.mkdir(parents=True, exist_ok=True)
        relay = f"{self.address}:{free_ports(1)[0]}"
        config, log = self.folder / "caddy.json", self.folder / "caddy.log"
        config.write_text(json.dumps(self._build_config(relay)), encoding="utf-8")
        env = {"HOME": str(self.folder), "HTTP_PROXY": f"http://{relay}", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
        with log.open("wb") as output:
            command = [*self.prefix, self.caddy, "run", "--config", config]
            self.process = subprocess.Popen(command, env=env, stdout=output, stderr=output)
        expires_s = time.monotonic() + DEADLINE_S
        while not all(words in log.read_bytes() for words in (b"serving initial", b"added certificate to cache")):
            if self.process.poll() is not None or time.monotonic() > expires_s:
                self.__exit__()
                raise AssertionError(f"the authority did not start:\n{log.read_text(encoding='utf-8')}")
            time.sleep(0.02)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def _build_config(self, relay: str) -> dict:
        transport = {"protocol": "http", "network_proxy": {"from": "none"}, "keep_alive": {"enabled": False}}
        forward = {
            "handler": "reverse_proxy",
            "upstreams": [{"dial": self.validate_at or "{http.request.host}:80"}],
            "transport": transport | ({"resolver": {"addresses": [self.resolver]}} if self.resolver else {}),
        }
        plain = {"automatic_https": {"disable": True}, "protocols": ["h1"]}
        servers = {
            "relay": {**plain, "listen": [relay], "routes": [{"handle": [forward]}]},
            "acme": {
                **plain,
                "listen": [f"{self.address}:{self.port}"],
                "tls_connection_policies": [{"default_sni": self.address}],
                "routes": [{"handle": [{"handler": "acme_server", "lifetime": self.lifetime}]}],
            },
        }
        return {
            "admin": {"disabled": True, "config": {"persist": False}},
            "logging": {"logs": {"default": {"level": "DEBUG"}}},
            "storage": {"module": "file_system", "root": str(self.folder / "data")},
            "apps": {
                "http": {"servers": servers},
                "pki": {"certificate_authorities": {"local": {"install_trust": False}}},
                "tls": {
                    "certificates": {"automate": [self.address]},
                    "automation": {"policies": [{"issuers": [{"module": "internal"}]}]},
                },
            },
        }
