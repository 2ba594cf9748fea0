"""The supported official Caddy releases and their checksums.

The binaries are statically linked and run on any Linux distribution. The checksums come from each release's
checksums.txt, and also appear in the Dockerfiles at github.com/caddyserver/caddy-docker.
"""

from __future__ import annotations

from cloudless.adapters.caddy.versions import TESTED_VERSION
from cloudless.adapters.host.programs.download import Release


def _official(architecture: str, machines: tuple[str, ...], sha512: str) -> Release:
    version = TESTED_VERSION
    base_url = f"https://github.com/caddyserver/caddy/releases/download/v{version}"
    return Release(version, machines, f"{base_url}/caddy_{version}_linux_{architecture}.tar.gz", f"sha512:{sha512}")


RELEASES = (
    _official(
        "amd64",
        ("x86_64",),
        "2513b289054386b76642a9e8bfc10d217df2b5361e4cdd0c72672b0eeab57ae7"
        "37d57466eb70f1a44233cbcc697ecf21de88137ca45ef4b64f150a32b58f5f14",
    ),
    _official(
        "arm64",
        ("aarch64",),
        "630d1e096e3c9594fd2f4f7129356ee5d6c7e53d0ca1b9a0c7486612c6d752ff"
        "355c96738c7a28c60367a5f1da4b51afca731bb745fb0b97cda4c811214cdc48",
    ),
    _official(
        "armv7",
        ("armv7l", "armv8l"),
        "acb0dc3ece97922b374fef492682b7ecd6d302a417e01abd12570360f055ebe1"
        "673d6032a987525475c1181eee7ea7c2efc0b17f1aeec1799303a1efa57deabd",
    ),
)
