"""The builds of Caddy that are known here with their checksums, in the order in which they are tried. All are static.

The checksum of conda-forge's build is in its channel's index. Those of Caddy's own releases are in the release's
checksums.txt, and in the Dockerfiles of github.com/caddyserver/caddy-docker.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Release:
    """One archive, for the `machines` of `uname -m`. `checksum` is ALGORITHM:HEX."""

    version: str
    machines: tuple[str, ...]
    url: str
    checksum: str

    @property
    def file_name(self) -> str:
        return self.url.rpartition("/")[2]


def _official(architecture: str, machines: tuple[str, ...], sha512: str) -> Release:
    version = "2.11.4"
    folder = f"https://github.com/caddyserver/caddy/releases/download/v{version}"
    return Release(version, machines, f"{folder}/caddy_{version}_linux_{architecture}.tar.gz", f"sha512:{sha512}")


RELEASES = (
    Release(
        "2.11.2",
        ("x86_64",),
        "https://packages.example/conda-forge/linux-64/caddy-2.11.2-hfc2019e_0.conda",
        "sha256:b8bdc235d38389f7cce76b8f75ce36d47e3f5bb7af631883328d9793be350622",
    ),
    _official(
        "amd64",
        ("x86_64",),
        "8220d1f013b6f27510247b2360c9e0ca9f018feebd82515f07635318b34ff977"
        "7ccc8fd0b6e6f2486ce3a33fe389fbb7db12d05baa474f4587509fb4f5ebf1c9",
    ),
    _official(
        "arm64",
        ("aarch64",),
        "d5a7c423853c24a799765e0e8210d5c7c22a8f56ed37a3cae2fb9f58be138853"
        "c02b4efd6b59d576e6d8c7c0d30b9c1592deeaa6a536ff69bcca23b8c1ea709c",
    ),
    _official(
        "armv7",
        ("armv7l", "armv8l"),
        "081959488f0d0da2725aea2d01330bc1501b3e52c1147b6c9da1da007524890c"
        "eba6845415355ba8f97aa29535e6f37521da1d7f10c5c63c55bb86c5d9f51bfb",
    ),
)
