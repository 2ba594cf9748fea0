"""Decide, once at an agent's start, whether it makes rules in the kernel (kernel mode) or none (plain mode)."""

from __future__ import annotations

import asyncio
import fcntl
import os
from dataclasses import replace
from functools import cache
from pathlib import Path

from loguru import logger

from cloudless.adapters.nftables.footprint import has_footprint, remove_rules
from cloudless.adapters.nftables.nft import check_table, has_table
from cloudless.adapters.nftables.programs import find_program
from cloudless.agent.config import read_boot_id
from cloudless.core.model import NetworkRecord, NodeNetwork
from cloudless.core.network.kernel.host import Host, is_loopback
from cloudless.core.network.kernel.ruleset import build_table
from cloudless.core.network.service_map import ProxySecrets, ServiceMap
from cloudless.settings import AgentSettings

_CLAIMS = Path("/run/cloudless-network.lock")


async def find_kernel_fault(settings: AgentSettings) -> str:
    """Return why this node is in plain mode and what to do about it, "" if it is in kernel mode."""
    if settings.service_network == "false":
        return "CLOUDLESS_SERVICE_NETWORK is false"
    if is_loopback(settings.advertise_address or settings.listen_address):
        return "the agent advertises a loopback address; set CLOUDLESS_ADVERTISE_ADDR to one that other hosts reach"
    if os.geteuid() != 0:
        return "the agent is not root; run it as root, as `cloudless agent install` does"
    return await asyncio.to_thread(_find_host_fault)


def advertised_host(settings: AgentSettings) -> str:
    return (settings.advertise_address or settings.listen_address).rpartition(":")[0].strip("[]")


class NoRules:
    """The kernel's part in plain mode: it tells `fault`, and removes the rules of an earlier life in kernel mode."""

    def __init__(self, settings: AgentSettings, fault: str) -> None:
        self._data_dir = settings.data_dir
        self._fault = fault

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        """There is nothing to follow."""

    async def run(self) -> None:
        try:
            if has_footprint(self._data_dir) and _claim_namespace():
                await asyncio.to_thread(remove_rules, self._data_dir, read_boot_id())
        except OSError as error:
            logger.warning("the kernel's rules of an earlier run cannot be removed: {}", error)
        await asyncio.Event().wait()

    def describe(self, told: NodeNetwork) -> NodeNetwork:
        return replace(told, kernel_fault=self._fault, plain=True)

    async def take_down(self) -> None:
        """Nothing was made."""


@cache
def _find_host_fault() -> str:
    for program, package in (("nft", "nftables"), ("ip", "iproute2")):
        if find_program(program) is None:
            return f"{program} is not installed; install the package {package} and restart the agent"
    try:
        if not _claim_namespace():
            return "another agent makes the rules of this host; run one agent on a host"
        if has_table():  # a trial may fail by chance, and plain mode would take the rules from running tasks
            return ""
        check_table(build_table(ServiceMap(service_range=NetworkRecord().service_range), Host(node_id=""), (), ()))
    except OSError as error:
        return f"nftables cannot be used ({error}); the agent needs CAP_NET_ADMIN and a kernel with nftables NAT"
    return ""


def _claim_namespace() -> bool:
    """Lock the byte that has this network namespace's number until the process ends; return whether it was free."""
    claims = os.open(_CLAIMS, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.lockf(claims, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, Path("/proc/self/ns/net").stat().st_ino)
    except (BlockingIOError, PermissionError):
        os.close(claims)
        return False
    return True
