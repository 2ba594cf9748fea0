"""Which nodes can run an image."""

from __future__ import annotations

from collections.abc import Mapping

ARCH_LABEL = "cloudless.io/arch"
MACHINES = {
    "amd64": ["x86_64"],
    "x86_64": ["x86_64"],
    "386": ["x86_64", "i686"],
    "arm64": ["aarch64"],
    "aarch64": ["aarch64"],
    "arm": ["armv7l", "armv6l"],
    "riscv64": ["riscv64"],
    "ppc64le": ["ppc64le"],
    "s390x": ["s390x"],
}
"""By Docker's name of an architecture, what nodes that run it call theirs."""


def list_unfit(architecture: str, machines: Mapping[str, str]) -> list[str]:
    """Return the nodes that are of another architecture; `machines` are their labels `ARCH_LABEL`, by node."""
    fitting = MACHINES.get(architecture)
    return sorted(node for node, machine in machines.items() if fitting and machine not in fitting)
