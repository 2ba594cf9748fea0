"""Score and rank the nodes that are eligible to run a task. The node with the lowest rank wins.

Nodes are compared by these criteria, in order:

1. Avoided nodes come last. These are nodes on which the task has failed, and nodes with a PREFER_NO_SCHEDULE taint that
   the task does not tolerate.
2. If spreading is enabled, the domain and then the node with the fewest tasks of the workload come first.
3. The lowest loss comes first. Each preference in `SchedulerRecord` rates a node from 0 (ideal) to one million, and the
   loss is the weighted sum of these ratings.
4. The fullest node comes first, or the emptiest node if `balance` is set.
5. The node nearest to the seed on the hash ring comes first, so that equivalent nodes are not always chosen in name
   order.

Each component of the loss is computed for a node class (cost, network, reliability, preferred labels), for a domain
(locality, preferred affinity within a zone or region), or for a single node (utilization, preferred affinity on the
node).

With `balance`, utilization is measured by a node's headroom (`node_load`). For a Compose service, the headroom counts
`NEARBY_FACTOR` times next to its related services, and not at all next to its peers (`project_services`).
"""

from __future__ import annotations

from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import SpreadTopology, Topology
from cloudless.core.scheduling.free_capacity import FreeCapacity
from cloudless.core.scheduling.node_affinity import matches_term
from cloudless.core.scheduling.node_equivalence import MILLION, Places
from cloudless.core.scheduling.node_groups import NodeCapacity, NodeGroup, ring_distance, ring_point, share
from cloudless.core.scheduling.placement_request import PlacementRequest
from cloudless.core.scheduling.project_services import NodePreference
from cloudless.core.scheduling.taints import AVOIDING_EFFECTS, find_untolerated_taint
from cloudless.core.scheduling.workload_affinity import AffinityRule, AffinityRules

NEARBY_FACTOR = 2

Rank = tuple[int, int, int, int, int]
"""The sort key of a node: avoidance, the workload's task count, loss, free share and ring distance."""


class Scorer:
    """Ranks nodes for requests with the same signature, breaking ties with the seed of the first request."""

    def __init__(self, request: PlacementRequest, capacity: FreeCapacity, affinity: AffinityRules) -> None:
        self._request = request
        self._weights = capacity.settings
        self._max_cost = capacity.max_cost
        self.start = ring_point(request.seed)
        project = capacity.find_project_preference(request)
        self._project = project or NodePreference()
        if project is not None:
            self.start = ring_point(f"{request.namespace}/{request.workload}")  # A dry run has other task IDs.
            affinity = AffinityRules(preferred=tuple(rule for rule in affinity.preferred if not _repels_project(rule)))
        self.emptiest_first = self._weights.balance > 0
        self._counts = capacity.counts(request.spread_key)
        self._spread_nodes = request.placement.spread_topology is not SpreadTopology.NONE
        self._avoid = frozenset(request.avoid)
        terms = request.placement.node_affinity
        self._terms_weight = sum(term.weight for term in terms) + sum(rule.weight for rule in affinity.preferred)
        self._node_rules = tuple(rule for rule in affinity.preferred if rule.topology is Topology.NODE)
        self._domain_rules = tuple(rule for rule in affinity.preferred if rule.topology is not Topology.NODE)
        self._group_scores: dict[NodeGroup, tuple[int, int, int]] = {}
        self._occupied_domains: set[str] = set()
        if self._weights.locality:
            for node_id in self._counts:
                self._record_domains(capacity.nodes.get(node_id))

    @property
    def topologies(self) -> frozenset[Topology]:
        """The topology levels (zone or region) that affect a node's score."""
        wide = {rule.topology for rule in self._domain_rules}
        return frozenset(wide | {Topology.ZONE} if self._weights.locality else wide)

    @property
    def individually_ranked_nodes(self) -> frozenset[str]:
        """The IDs of the nodes that cannot use the shared score of their node group, for example because the task
        should avoid them. These nodes must be ranked individually.

        All other nodes are chosen in the order of their group, which `rank` must agree with. A new score that
        distinguishes nodes within a group must add those nodes here.
        """
        node_ids = set(self._avoid | self._project.near | self._project.apart)
        if self._spread_nodes:
            node_ids.update(self._counts)
        for rule in self._node_rules:
            node_ids.update(rule.task_count.counts)
        return frozenset(node_ids)

    def rank(self, node: NodeCapacity) -> Rank:
        """Return the sort key that ranks a node within its topology domain (zone or region)."""
        avoided, loss, requested_share = self._group_scores.get(node.group) or self._score_group(node.group)
        node_id = node.id
        free_after = node.headroom - requested_share
        if node_id in self._project.apart:
            free_after -= node.headroom
        elif node_id in self._project.near:
            free_after += (NEARBY_FACTOR - 1) * node.headroom
        if self.emptiest_first:
            loss += self._weights.balance * (MILLION - free_after // 2)
            free_after = -free_after
        else:
            loss += self._weights.pack * (free_after // 2)
        if self._node_rules:
            loss += self._affinity_loss(self._node_rules, node.places)
        if node_id in self._avoid:
            avoided += 1
        count = self._counts.get(node_id, 0) if self._spread_nodes else 0
        return avoided, count, loss, free_after, ring_distance(self.start, node.point)

    def record_placement(self, node: NodeCapacity) -> None:
        """Record the zone and region of the node that a task was placed on, so that nearby nodes score better for later
        tasks.
        """
        if self._weights.locality:
            self._record_domains(node)

    def domain_loss(self, places: Places) -> int:
        """Return the part of a node's score penalty that depends only on the node's zone and region.

        The value may change with every placement.
        """
        loss = self._affinity_loss(self._domain_rules, places) if self._domain_rules else 0
        if self._occupied_domains:
            loss += self._weights.locality * self._distance(places)
        return loss

    def _score_group(self, group: NodeGroup) -> tuple[int, int, int]:
        """Compute and cache the score components that all nodes of a group share.

        The components are the avoidance flag, the loss and the requested share.
        """
        node_class, weights, placement = group.node_class, self._weights, self._request.placement
        loss = weights.network * node_class.penalty + weights.reliability * node_class.unreliability
        if node_class.cost:
            loss += weights.cost * (node_class.cost * MILLION // self._max_cost)
        if placement.node_affinity:
            missed = sum(
                t.weight for t in placement.node_affinity if t.weight and not matches_term(t, node_class.label(t.key))
            )
            loss += self._weighted_term_loss(missed)
        avoided = (
            1
            if node_class.taints and find_untolerated_taint(node_class.taints, placement.tolerations, AVOIDING_EFFECTS)
            else 0
        )
        self._group_scores[group] = score = avoided, loss, share(self._request.requests, group.size)
        return score

    def _affinity_loss(self, rules: tuple[AffinityRule, ...], places: Places) -> int:
        return self._weighted_term_loss(
            sum(rule.weight for rule in rules if rule.task_count.has_tasks_near(places) is rule.anti)
        )

    def _weighted_term_loss(self, missed: int) -> int:
        return self._weights.affinity * (missed * MILLION // self._terms_weight) if missed else 0

    def _distance(self, places: Places) -> int:
        """Return a number that indicates how far a zone and region are from the zones and regions where the workload
        already has tasks.

        The distance is 0 within the same zone, half a million within the same region, and one million otherwise.
        """
        _, zone, region = places
        if zone in self._occupied_domains:
            return 0
        return MILLION // 2 if region in self._occupied_domains else MILLION

    def _record_domains(self, node: NodeCapacity | None) -> None:
        if node is not None:
            self._occupied_domains.update(node.places[1:])


def _repels_project(rule: AffinityRule) -> bool:
    """Return whether this is the rule that every Compose service has, so that `pack` does not fill a single node."""
    is_project = rule.selector.labels == ((PROJECT_LABEL, rule.selector.namespace),)
    return is_project and rule.anti and rule.topology is Topology.NODE
