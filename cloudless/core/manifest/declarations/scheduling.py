"""Declare the resource, replica and placement fields of a manifest."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from cloudless.core.manifest import placement
from cloudless.core.manifest.fields.declaration import Computed, Field, Record, RecordList, always
from cloudless.core.manifest.fields.value_types import (
    CPU,
    MEMORY,
    STORAGE,
    TEXT,
    Choice,
    Custom,
    Integer,
    Text,
    TextList,
)
from cloudless.core.manifest.names import LABEL_LENGTH_MAX, NAME, build_label_map, read_label_name
from cloudless.core.manifest.rollout import REPLICAS_MAX
from cloudless.core.manifest.start_order import check_dependency
from cloudless.core.manifest.volumes import read_plain_name
from cloudless.core.model import (
    WEIGHT_MAX,
    NodeOperator,
    NodeTerm,
    SpreadTopology,
    StartAfter,
    StartCondition,
    TaintEffect,
    Toleration,
    TolerationOperator,
    Topology,
    WorkloadMode,
    WorkloadSpec,
    WorkloadTerm,
)

PRIORITY_MAX = 1_000
TERMS_MAX = 32


def _cap_at_limit(default: int, limit: int) -> int:
    return min(default, limit) if limit else default


def _choose_default_spread(spec: WorkloadSpec) -> SpreadTopology:
    return spec.placement.spread_topology if spec.mode is WorkloadMode.PER_NODE else SpreadTopology.NODE


RESOURCES = (
    Field(
        "resources.requests.cpu",
        "requests.cpu_millicores",
        CPU,
        "The amount of CPU that is reserved for each task on its node.",
        default=Computed(_cap_at_limit, ("resources.limits.cpu",)),
        written=always,
    ),
    Field(
        "resources.requests.memory",
        "requests.memory_mb",
        MEMORY,
        "The amount of memory that is reserved for each task. If you set only a memory limit, cloudless reserves the "
        "default amount or the limit, whichever is lower.",
        default=Computed(_cap_at_limit, ("resources.limits.memory",)),
        written=always,
    ),
    Field(
        "resources.requests.storage",
        "requests.storage_mb",
        STORAGE,
        "The disk space that is reserved for each task on its node.",
        written=always,
    ),
    Field(
        "resources.requests.bandwidth",
        "requests.bandwidth_mbps",
        Integer(0, 1_000_000),
        "The network bandwidth that is reserved for each task on its node.",
        written=always,
        label="Mbit/s, whole number",
    ),
    Field(
        "resources.requests.gpu",
        "requests.gpus",
        Integer(0, 64),
        "The number of [GPUs](../guides/manifests.md#gpus) that are assigned exclusively to each task.",
        written=always,
    ),
    Field(
        "resources.limits.cpu",
        "limits.cpu_millicores",
        CPU,
        "The maximum amount of CPU that a task can use, or 0 for no limit. It must not be lower than the request.",
    ),
    Field(
        "resources.limits.memory",
        "limits.memory_mb",
        MEMORY,
        "The maximum amount of memory that a task can use, or 0 for no limit. A task that exceeds the limit is "
        "killed. The limit must not be lower than the memory request.",
    ),
    Field(
        "resources.limits.pids",
        "limits.pids",
        Integer(0, 4_194_304),
        "The maximum number of processes and threads in a task, or 0 for no limit.",
    ),
)

_DEPENDENCY = Record(
    StartAfter,
    (
        Field(
            "workload",
            "workload",
            NAME,
            "The workload to wait for. It does not have to exist yet.",
            required=True,
            is_shorthand=True,
            label="name of a workload",
        ),
        Field(
            "condition",
            "condition",
            Choice(StartCondition),
            "The state that the other workload must reach. `READY` waits until one of its tasks is ready. `STARTED` "
            "waits until one of its tasks has started. `COMPLETED` is for jobs and waits until all tasks have exited "
            "successfully.",
        ),
    ),
)
REPLICAS = (
    Field(
        "mode",
        "mode",
        Choice(WorkloadMode),
        "`REPLICATED` runs the number of tasks given in `replicas`. `PER_NODE` runs one task on each eligible node, "
        "and cannot be combined with `replicas` or `spreadTopology`.",
    ),
    Field(
        "replicas",
        "replicas",
        Integer(0, REPLICAS_MAX),
        "The number of tasks to run.",
        written=lambda spec: spec.mode is not WorkloadMode.PER_NODE,
    ),
    Field(
        "after",
        "after",
        RecordList(
            _DEPENDENCY,
            32,
            "a workload name or a mapping with `workload` and `condition` fields",
            complete=check_dependency,
        ),
        "Workloads in the same namespace that must start before this workload. As a shorthand, you can list only the "
        "names, as in `after: [db]`. See [start order](../guides/compose.md#start-order).",
    ),
    Field(
        "priority",
        "priority",
        Integer(-PRIORITY_MAX, PRIORITY_MAX),
        "The scheduling priority. When the cluster is low on resources, tasks with a higher priority are placed first.",
    ),
)

_TOLERATION = Record(
    Toleration,
    (
        Field(
            "key",
            "key",
            Custom(partial(read_label_name, required=False), TEXT),
            "The key of the taint. If you omit the key and use `EXISTS`, the tasks tolerate every taint.",
            label="label name",
        ),
        Field(
            "operator",
            "operator",
            Choice(TolerationOperator),
            "`EQUAL` matches a taint with the same key and value. `EXISTS` compares only the key.",
            written=always,
        ),
        Field(
            "value",
            "value",
            Text(LABEL_LENGTH_MAX),
            "The taint value to tolerate. You can set this field only if `operator` is `EQUAL`.",
            written=lambda toleration: toleration.operator is TolerationOperator.EQUAL,
            default_label="empty",
        ),
        Field(
            "effect",
            "effect",
            Choice(TaintEffect),
            "The taint effect to tolerate. If you omit it, every effect is tolerated.",
        ),
    ),
    key_order="operator",
)
_NODE_TERM = (
    Field(
        "key",
        "key",
        Custom(partial(read_label_name, required=True), TEXT),
        "The name of the node label to compare.",
        required=True,
        label="label name",
    ),
    Field(
        "operator",
        "operator",
        Choice(NodeOperator),
        "Determines how the label is compared. `NOT_IN` also matches nodes that do not have the label.",
        default=NodeOperator.IN,
    ),
    Field(
        "values",
        "values",
        TextList(64, LABEL_LENGTH_MAX),
        "The label values to compare with. They are required for `IN` and `NOT_IN`, and not allowed for the "
        "other operators.",
        label="list of strings",
    ),
)
_WORKLOAD_TERM = (
    Field("workload", "workload", NAME, "The name of the workload. Set either this field or `labels`.", label="name"),
    Field(
        "labels",
        "labels",
        build_label_map(TERMS_MAX, sorts_keys=False),
        "Selects all workloads that have these labels.",
        written=lambda term: not term.workload,
    ),
    Field(
        "topology",
        "topology",
        Choice(Topology),
        "Determines whether the task must share a node, a zone or a region with the other workload.",
        written=always,
    ),
)
_WEIGHT = Field(
    "weight",
    "weight",
    Integer(1, WEIGHT_MAX),
    "The weight of this preference relative to the other preferences.",
    default=1,
)


def _declare_terms(
    model: type[Any], fields: tuple[Field, ...], expected: str, check: Callable[..., None]
) -> tuple[RecordList, RecordList]:
    """Return the types of a `required` and a `preferred` list. The model stores both lists in one attribute."""
    required = RecordList(
        Record(model, fields, prepare=placement.reject_weight),
        TERMS_MAX,
        f"a mapping with {expected}",
        complete=check,
        from_model=lambda terms: [term for term in terms if not term.weight],
    )
    preferred = RecordList(
        Record(model, (*fields, _WEIGHT)),
        TERMS_MAX,
        f"a mapping with weight, {expected}",
        complete=check,
        from_model=lambda terms: [term for term in terms if term.weight],
    )
    return required, preferred


_REQUIRED_NODES, _PREFERRED_NODES = _declare_terms(
    NodeTerm, _NODE_TERM, "key, operator and values", placement.check_node_term
)
_REQUIRED_WORKLOADS, _PREFERRED_WORKLOADS = _declare_terms(
    WorkloadTerm, _WORKLOAD_TERM, "workload or labels", placement.check_workload_term
)

PLACEMENT = (
    Field(
        "placement.regions",
        "placement.regions",
        TextList(64, 128),
        "Restricts the tasks to nodes in these regions.",
        written=always,
        label="list of strings",
    ),
    Field(
        "placement.zones",
        "placement.zones",
        TextList(64, 128),
        "Restricts the tasks to nodes in these zones.",
        written=always,
        label="list of strings",
    ),
    Field(
        "placement.nodeSelector",
        "placement.node_selector",
        build_label_map(32, sorts_keys=False),
        "Restricts the tasks to nodes that have all of these labels.",
        written=always,
    ),
    Field(
        "placement.spreadTopology",
        "placement.spread_topology",
        Choice(SpreadTopology),
        "Spreads the tasks evenly across nodes, zones or regions. `none` leaves the choice to the scheduler's weights.",
        newer_default=_choose_default_spread,
        written=always,
    ),
    Field(
        "placement.group",
        "placement.group",
        Custom(read_plain_name, TEXT),
        "The name of a [placement group](../guides/manifests.md#keep-workloads-on-one-node). The workloads of a "
        "namespace that have the same group run on the same node, and move together. A workload's own volumes and "
        "placement rules take precedence. You cannot combine this field with `mode: PER_NODE`.",
        label="name",
    ),
    Field(
        "placement.tolerations",
        "placement.tolerations",
        RecordList(
            _TOLERATION,
            TERMS_MAX,
            "a mapping with key, operator, value and effect",
            complete=placement.check_toleration,
        ),
        "The node taints that the tasks tolerate.",
    ),
    Field(
        "placement.affinity.nodes.required",
        "placement.node_affinity",
        _REQUIRED_NODES,
        "A list of conditions on node labels. Tasks run only on nodes that meet all of the conditions.",
    ),
    Field(
        "placement.affinity.nodes.preferred",
        "placement.node_affinity",
        _PREFERRED_NODES,
        "A list of conditions on node labels. The scheduler prefers nodes that meet the conditions. Each entry has "
        "the fields `key`, `operator`, `values` and `weight`.",
    ),
    Field(
        "placement.affinity.workloads.required",
        "placement.workload_affinity",
        _REQUIRED_WORKLOADS,
        "Places each task near the listed workloads, which must be in the same namespace. The `topology` field "
        "determines whether they must share a node, a zone or a region.",
    ),
    Field(
        "placement.affinity.workloads.preferred",
        "placement.workload_affinity",
        _PREFERRED_WORKLOADS,
        "Prefers the nodes, zones or regions where the listed workloads run. Each entry accepts the fields "
        "`workload`, `labels`, `topology` and `weight`.",
    ),
    Field(
        "placement.antiAffinity.workloads.required",
        "placement.workload_anti_affinity",
        _REQUIRED_WORKLOADS,
        "Prevents tasks from sharing a node, zone or region with the listed workloads. To keep replicas apart, list "
        "the workload itself. Each entry accepts the fields `workload`, `labels` and `topology`.",
    ),
    Field(
        "placement.antiAffinity.workloads.preferred",
        "placement.workload_anti_affinity",
        _PREFERRED_WORKLOADS,
        "Avoids the nodes, zones or regions where the listed workloads run, if possible. Each entry accepts the "
        "fields `workload`, `labels`, `topology` and `weight`.",
    ),
)
