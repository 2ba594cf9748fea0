"""Discover the other coordinators before joining a cluster. Discovery uses the seed addresses and previously learned
addresses.

Each address is first queried for its identity (`core.cluster.seeds.seed_responses`), because an address may point back
to this process and a DNS name may resolve to two different clusters. Peers are identified by their responses, never by
their addresses.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass

from loguru import logger

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.etcd_process.coordinator_address_cache import CoordinatorCache
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import Marker
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.seeds.dns_lookup import Lookup, NetworkLookup
from cloudless.adapters.seeds.seed_resolver import SeedResolver
from cloudless.core.cluster.seeds.address_cache import prune_cache
from cloudless.core.cluster.seeds.common_ports import is_obsolete, list_fallback_addresses, move_address
from cloudless.core.cluster.seeds.seed_responses import ClassifiedAddresses, Responder, classify_responses
from cloudless.core.cluster.seeds.seeds import SeedKind, parse_seed
from cloudless.errors import BootstrapRefused
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import CoordinatorSettings

MEMBER = "member"
# Maximum wait for DNS in each round if some peer addresses are already known.
SEEDS_WAIT_S = 0.5
Answers = Mapping[str, pb.GetFormationResponse]
Ask = Callable[[Iterable[str]], Awaitable[Answers]]
"""A function that queries each address for its bootstrap status and omits addresses that do not respond."""


@dataclass(frozen=True, slots=True)
class DiscoveryRound:
    """The result of one discovery round.

    `addresses` lists all queried addresses. `answers` holds the responses by address, excluding this process. `who`
    classifies the responders.
    """

    addresses: tuple[str, ...]
    answers: Answers
    responders: ClassifiedAddresses

    @property
    def unresponsive(self) -> list[str]:
        return [
            address for address in self.addresses if address not in self.answers and address not in self.responders.own
        ]

    @property
    def members(self) -> list[str]:
        """The addresses of the cluster members that responded. Only members of a cluster that this node may join are
        included.
        """
        return [address for address in self.responders.usable if self.answers[address].phase == MEMBER]


class PeerDiscovery:
    """Discovers the other coordinators for one node. `instance_id` identifies this process at any address."""

    def __init__(self, settings: CoordinatorSettings, datadir: DataDir, ask: Ask, lookup: Lookup | None = None) -> None:
        self.instance_id = secrets.token_hex(8)
        self._settings = settings
        self._datadir = datadir
        self._ask = ask
        self._clock = SystemClock()
        seeds = [parse_seed(seed) for seed in settings.join_addresses]
        self._resolver = SeedResolver(seeds, lookup or NetworkLookup(settings.dns_servers), self._clock)
        self._learned = CoordinatorCache.read(datadir.coordinators)
        self._log_progress = LogProgress.read(datadir.progress)
        self._own: frozenset[str] = frozenset({settings.advertise_address})
        self._refreshing: asyncio.Task[bool] | None = None
        self._logged_warnings: set[str] = set()

    @property
    def has_peers(self) -> bool:
        """Return whether the address of any other coordinator is known, either from the settings or from discovery.
        This does not use the network.
        """
        named = set(self._settings.join_addresses) - {self._settings.advertise_address}
        return bool(named or self._learned_addresses())

    @property
    def dynamic(self) -> bool:
        """Return whether any join address is a DNS or SRV name. Such a name can resolve to different addresses over
        time.
        """
        return any(seed.kind in (SeedKind.DNS, SeedKind.SRV) for seed in self._resolver.seeds)

    def unresolved(self) -> list[str]:
        """Return the join addresses that could not be resolved yet, each with its DNS error."""
        return [f"{seed} (lookup failed: {reason})" for seed, reason in sorted(self._resolver.unresolved().items())]

    def saved_addresses(self) -> list[str]:
        """Return the saved addresses of the other coordinators. They were written to the data directory while this
        coordinator was a cluster member.
        """
        return [address for address in self._learned_addresses() if address not in self._own]

    async def addresses(self) -> list[str]:
        """Return the candidate addresses of other coordinators, excluding this coordinator's own address."""
        if self._refreshing is None or self._refreshing.done():
            self._refreshing = asyncio.create_task(self._resolver.refresh(), name="seeds")
        await asyncio.wait({self._refreshing}, timeout=SEEDS_WAIT_S if self._candidate_addresses() else None)
        return self._candidate_addresses()

    async def query(self) -> DiscoveryRound:
        """Query every known coordinator address for the coordinator's identity and bootstrap status. Log each anomaly
        once.
        """
        addresses = await self.addresses()
        answers = await self._ask(addresses)
        is_alone = all(answer.instance_id == self.instance_id for answer in answers.values())
        if is_alone and (fallbacks := set(list_fallback_addresses(set(addresses) - answers.keys())) - self._own):
            fallback_answers = await self._ask(sorted(fallbacks))
            addresses, answers = [*addresses, *fallback_answers], {**answers, **fallback_answers}
        responders = {
            address: Responder(
                answer.node_id,
                answer.instance_id,
                answer.etcd_cluster_id if answer.phase == MEMBER else "",
                frozenset(answer.supersedes),
            )
            for address, answer in answers.items()
        }
        who = classify_responses(self.instance_id, Marker.read(self._datadir.marker).cluster_id, responders)
        for address in who.own:
            self._warn_once(f"ignoring address {address}, because it points to this coordinator")
        for cluster_id, foreign_addresses in who.foreign.items():
            self._warn_once(
                f"ignoring the coordinators at {', '.join(foreign_addresses)}: they belong to a different cluster "
                f"({cluster_id})"
            )
        # Exclude these addresses for this round only. Behind a load balancer, the next response may come from a peer.
        others = {address: answer for address, answer in answers.items() if address not in who.own}
        return DiscoveryRound(tuple(addresses), others, who)

    async def query_single_cluster(self) -> DiscoveryRound:
        """Query the other coordinators and verify that they all belong to the same cluster.

        Raises BootstrapRefused if the responses come from two clusters or from a cluster other than this node's.
        """
        round = await self.query()
        if round.responders.refusal:
            raise BootstrapRefused(
                round.responders.refusal,
                hint="list only coordinators of the intended cluster in CLOUDLESS_RAFT_JOIN_ADDR; to move "
                "this node to a different cluster, start it with an empty CLOUDLESS_DATA_DIR",
            )
        return round

    def _candidate_addresses(self) -> list[str]:
        configured = [endpoint.address for endpoint in self._resolver.current()]
        learned = self._learned_addresses()
        if learned:
            current = (self._settings.advertise_address, *learned)
            configured = [move_address(seed) if is_obsolete(seed, current) else seed for seed in configured]
        return [address for address in dict.fromkeys((*configured, *learned)) if address not in self._own]

    def _learned_addresses(self) -> list[str]:
        learned = prune_cache(self._learned.coordinators, self._clock.wall_ms())
        # A data directory that is old or was rebuilt may have addresses only in the progress file.
        return [coordinator.address for coordinator in learned if coordinator.id != self._settings.node_id] or sorted(
            {*self._log_progress.addresses.values()}
        )

    def _warn_once(self, message: str) -> None:
        if message not in self._logged_warnings and len(self._logged_warnings) < 100:
            self._logged_warnings.add(message)
            logger.warning("{}", message)


def describe_failures(round: DiscoveryRound, refusals: Mapping[str, str], unresolved: list[str]) -> str:
    """Summarize why the request to each coordinator address failed. The summary is used in log messages."""
    parts = [f"{address}: {reason}" for address, reason in sorted(refusals.items())]
    for address, answer in sorted(round.answers.items()):
        if address in round.responders.usable and answer.phase != MEMBER:
            parts.append(f"{address}: coordinator {answer.node_id} is not a cluster member")
    parts.extend(f"{address}: no response" for address in sorted(round.unresponsive))
    parts.extend(f"{address}: this coordinator's own address" for address in round.responders.own)
    parts.extend(unresolved)
    return "; ".join(parts) or "no other coordinator is known"
