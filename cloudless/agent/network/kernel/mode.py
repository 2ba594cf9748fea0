"""Decide, once at an agent's start, whether it makes rules in the kernel (kernel mode) or none (plain mode).

Plain mode closes no port, so it takes a lasting reason. In doubt, and wherever rules have worked before, it is kernel
mode: that tries again and again, and meanwhile starts no task whose ports would stand open.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.nftables.footprint import has_footprint, remove_rules
from cloudless.adapters.nftables.nft import check_table, has_table
from cloudless.adapters.nftables.programs import Refusal, find_program
from cloudless.agent.config import read_boot_id
from cloudless.core.model import NetworkRecord, NodeNetwork
from cloudless.core.network.kernel.host import Host, is_loopback
from cloudless.core.network.kernel.ruleset import build_table
from cloudless.core.network.service_map import ProxySecrets, ServiceMap
from cloudless.settings import AgentSettings

_CLAIMS = Path("/run/cloudless-network.lock")
_TRIAL_PAUSES_S = (0.0, 0.2, 1.0)


async def find_kernel_fault(settings: AgentSettings) -> str:
    """Return why this node is in plain mode and what to do about it, "" if it is in kernel mode."""
    if settings.service_network == "false":
        return "CLOUDLESS_SERVICE_NETWORK is false"
    if is_loopback(settings.advertise_address or settings.listen_address):
        return "the agent advertises a loopback address; set CLOUDLESS_ADVERTISE_ADDR to one that other hosts reach"
    if os.geteuid() != 0:
        return "the agent is not root; run it as root, as `cloudless agent install` does"
    return await asyncio.to_thread(_find_host_fault, settings.data_dir)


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


def _find_host_fault(data_dir: Path) -> str:
    has_worked = has_footprint(data_dir)
    for program, package in (("nft", "nftables"), ("ip", "iproute2")):
        if not has_worked and find_program(program) is None:
            return f"{program} is not installed; install the package {package} and restart the agent"
    with suppress(OSError):  # no lock can be made: that tells of no other agent
        if not _claim_namespace():
            return "another agent makes the rules of this host; run one agent on a host"
    if not has_worked and not has_table() and (refusal := _find_refusal()):
        return f"nftables cannot be used ({refusal}); the agent needs CAP_NET_ADMIN and a kernel with nftables NAT"
    return ""


def _find_refusal() -> Refusal | None:
    """Return what nft says against our rules at every trial. If it hangs or is killed, it has said nothing."""
    table = build_table(ServiceMap(service_range=NetworkRecord().service_range), Host(node_id=""), (), ())
    refusal = None
    for pause_s in _TRIAL_PAUSES_S:
        time.sleep(pause_s)
        try:
            check_table(table)
        except Refusal as error:
            refusal = error
            continue
        except OSError as error:
            logger.warning("nftables cannot be tried ({}), and is taken to work", error)
        return None
    return refusal


def _claim_namespace() -> bool:
    """Lock the byte that has this network namespace's number until the process ends; return whether it was free."""
    claims = os.open(_CLAIMS, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.lockf(claims, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, Path("/proc/self/ns/net").stat().st_ino)
    except (BlockingIOError, PermissionError):
        os.close(claims)
        return False
    return True
