"""Bring the node's tunnel in line with the service map. All calls block, and must not run concurrently."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from cloudless.adapters.nftables.wireguard.host_facts import get_uplink, list_ssh_ports
from cloudless.adapters.nftables.wireguard.tunnel_writer import TunnelWriter
from cloudless.agent.network.encryption.probes import PERIOD_TICKS, Prober
from cloudless.agent.network.kernel.network_mode import advertised_host
from cloudless.core.cluster.seeds.common_ports import port_of
from cloudless.core.model.network.encryption import ABSENT, ENFORCING, ON, NetworkEncryption, NodeTunnel
from cloudless.core.network.encryption.tunnel_plan import TunnelPlan, is_tunnel_address, plan_stage, plan_tunnel
from cloudless.core.network.service_map import MappedNode, ServiceMap
from cloudless.settings import AgentSettings

STAGE_TIMEOUT_TICKS = 15
TEST_TIMEOUT_TICKS = 13
"""WireGuard repeats a handshake every five seconds."""
FAULT_TIMEOUT_TICKS = 30
"""A failed host counts as offline before this timeout, and is then no longer probed."""
FULL_CHECK_TICKS = 60


class TunnelReconciler:
    """`services` is None while the node has no current map, in which case the saved plan applies."""

    def __init__(self, settings: AgentSettings) -> None:
        self.writer = TunnelWriter(settings.data_dir)
        self.plan = self.writer.files.plan or TunnelPlan()
        self.is_isolated = self._has_map = False
        self._node = MappedNode(id=settings.node_id, host=advertised_host(settings))
        self._agent_port = port_of(settings.advertise_address or settings.listen_address)
        self._is_joining = self.writer.files.plan is None
        """A new node counts as isolated until its first probe arrives, so that it gets no unreachable tasks."""
        self._prober = Prober()
        self._status = NodeTunnel()
        self._errors: list[str] = []
        self._online_count = self._tick = self._stage_tick = 0

    def tick(self, services: ServiceMap | None) -> NodeTunnel | None:
        self._tick += 1
        self._prober.tick()
        has_trouble = self._errors or self._prober.find_faults(2 * PERIOD_TICKS)
        is_due = self._tick % (PERIOD_TICKS if has_trouble else FULL_CHECK_TICKS) == 0
        is_due |= services is not None and not self._has_map
        if self.writer.may_have_changed() or is_due or self._plan_stage(services) != self.plan.stage:
            return self.reconcile(services)
        return self._describe()

    def reconcile(self, services: ServiceMap | None) -> NodeTunnel | None:
        """Return the node's status, or None if it has no tunnel."""
        self._errors, self._has_map = [], services is not None
        if (stage := self._plan_stage(services)) != self.plan.stage:
            self._stage_tick = self._tick
        if stage != ABSENT:
            self._put(services, stage)
        elif services is not None:
            self.remove()
        return self._describe()

    def remove(self) -> None:
        self.plan, self._online_count = TunnelPlan(), 0
        self._prober.close()
        with self._attempt("remove the tunnel"):
            self.writer.remove()
            self._status = NodeTunnel()

    def close(self) -> None:
        self._prober.close()
        self.writer.close()

    def _plan_stage(self, services: ServiceMap | None) -> int:
        if services is None:
            return self.plan.stage
        is_overdue = self._tick - self._stage_tick >= STAGE_TIMEOUT_TICKS
        return plan_stage(services, self._node.id, self.plan.stage, is_overdue=is_overdue)

    def _put(self, services: ServiceMap | None, stage: int) -> None:
        has_address, generation = self._observe_host(), None
        if services is not None:
            setting = services.encryption or NetworkEncryption()
            generation = setting.key_generation
            self.plan = plan_tunnel(services, replace(self._node, tunnel=self._status), stage)
            with self._attempt("save the tunnel's configuration"):
                after_boot = replace(self.plan, stage=ENFORCING) if setting.state == ON else None
                self.writer.files.save_plan(after_boot, services.revision)
        with self._attempt("install the tunnel's rules"):
            self.writer.put_rules(self.plan, self._node.host)
            self._status = replace(self._status, stage=stage if is_tunnel_address(self._node.host) else ABSENT)
        has_keys = bool(self.writer.files.keys)
        if has_address and (has_keys or not self._status.vpn or any(peer.public_key for peer in self.plan.peers)):
            self._put_interface(generation)
        offline = {node.id for node in services.nodes if node.offline} if services else set()
        online = [peer for peer in self.plan.peers if peer.id not in offline]
        self._online_count = len(online)
        with self._attempt("probe the tunnel"):
            self._prober.set_peers(online, self.plan.mtu, self.plan.public_key)

    def _observe_host(self) -> bool:
        self._status = replace(self._status, control_ports=tuple(sorted({self._agent_port, *list_ssh_ports()})))
        uplink = None
        with self._attempt("use WireGuard"):
            uplink = get_uplink(self._node.host, self.writer.name)
            self._status = replace(self._status, mtu=uplink.mtu, vpn=uplink.is_vpn)
        return uplink is not None

    def _put_interface(self, generation: int | None) -> None:
        with self._attempt("create a WireGuard key"):
            self.writer.files.update_keys(generation, self.plan.public_key)
        if self.writer.files.keys:
            with self._attempt("configure WireGuard"):
                self._prober.record_counters(self.writer.put_interface(self.plan, self._node.host))

    def _describe(self) -> NodeTunnel | None:
        timeout_ticks = FAULT_TIMEOUT_TICKS if self.plan.stage == ENFORCING else TEST_TIMEOUT_TICKS
        status = replace(
            self._status,
            error=next(iter(self._errors), ""),
            connected=self._prober.list_connected(timeout_ticks),
            faults=self._prober.find_faults(timeout_ticks),
        )
        self._is_joining &= not status.connected and self._online_count > 0 and self.plan.stage == ENFORCING
        has_failed = self._is_joining or bool(status.error) or len(status.faults) == self._online_count
        self.is_isolated = not status.stage or (self._online_count > 0 and has_failed and not status.connected)
        if keys := self.writer.files.keys:
            status = replace(status, public_key=keys[-1].public, key_generation=keys[-1].generation)
        if status.public_key != self.plan.public_key:  # The probes have tested the previous key.
            status = replace(status, connected=())
        return status if self.plan.stage or self._errors else None

    @contextmanager
    def _attempt(self, action: str) -> Iterator[None]:
        """Record a failure and continue, so that a full disk, for example, does not keep a peer from being removed."""
        try:
            yield
        except OSError as error:
            self._errors.append(f"cannot {action}: {error.strerror or error}")
