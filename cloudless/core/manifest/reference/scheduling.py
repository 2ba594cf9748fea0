"""The fields that say how many tasks run, where, and with which resources."""

from __future__ import annotations

from cloudless.core.manifest.reference.entry import Entry

RESOURCES = (
    Entry(
        "resources.requests.cpu",
        "cores or millicores",
        "Reserved for each task on its node.",
    ),
    Entry("resources.requests.memory", "amount", "Reserved likewise. If left out, at most the limit."),
    Entry("resources.requests.storage", "amount", "Space on the node's disk."),
    Entry("resources.requests.bandwidth", "Mbit/s, whole number", "Part of the node's network bandwidth."),
    Entry("resources.requests.gpu", "0 to 64", "[GPUs](../guides/scheduling.md#gpus) of its own."),
    Entry(
        "resources.limits.cpu",
        "cores or millicores",
        "A task gets no more; 0: no limit. Not below the request.",
    ),
    Entry(
        "resources.limits.memory",
        "amount",
        "A task that uses more is killed; 0: no limit. Not below the request.",
    ),
    Entry("resources.limits.pids", "0 to 4194304", "Processes and threads of a task; 0: no limit."),
)

HOW_MANY = (
    Entry(
        "mode",
        "`REPLICATED` or `PER_NODE`",
        "`replicas` tasks, or one on each suitable node. `PER_NODE` excludes `replicas` and `spreadTopology`.",
    ),
    Entry("replicas", "0 to 10000", "How many tasks."),
    Entry(
        "after",
        "list, at most 32",
        "Workloads of the namespace that come first: see [start order](../guides/rollouts.md#start-order). "
        "Short form: the name alone.",
    ),
    Entry("after[].workload", "name of a workload", "It may come later.", "required"),
    Entry(
        "after[].condition",
        "`READY`, `STARTED` or `COMPLETED`",
        "One of its tasks is ready, or has started; or all have ended well, for jobs.",
        "READY",
    ),
    Entry("priority", "-1000 to 1000", "When capacity is short, higher priorities are placed first."),
)

WHERE = (
    Entry("placement.regions", "list of texts", "Only nodes in these regions."),
    Entry("placement.zones", "list of texts", "Only nodes in these zones."),
    Entry("placement.nodeSelector", "mapping", "Only nodes with all these labels."),
    Entry(
        "placement.spreadTopology",
        "`none`, `node`, `zone` or `region`",
        "Spread tasks evenly over nodes, zones or regions; `none` packs them onto few nodes.",
    ),
    Entry("placement.tolerations", "list, at most 32", "Node taints that the tasks tolerate."),
    Entry(
        "placement.tolerations[].key",
        "label name",
        "Key of the taint. `EXISTS` without a key tolerates every taint.",
        "none",
    ),
    Entry(
        "placement.tolerations[].operator",
        "`EQUAL` or `EXISTS`",
        "`EQUAL` compares key and value, `EXISTS` only the key.",
        "EQUAL",
    ),
    Entry("placement.tolerations[].value", "text", "Only with `EQUAL`.", "empty"),
    Entry(
        "placement.tolerations[].effect",
        "`NO_SCHEDULE`, `PREFER_NO_SCHEDULE` or `NO_EXECUTE`",
        "Only taints with this effect; none: every effect.",
        "none",
    ),
    Entry("placement.affinity.nodes.required", "list, at most 32", "Only nodes that meet all these terms."),
    Entry("placement.affinity.nodes.required[].key", "label name", "A label of the node.", "required"),
    Entry(
        "placement.affinity.nodes.required[].operator",
        "`IN`, `NOT_IN`, `EXISTS` or `DOES_NOT_EXIST`",
        "How the label is compared. `NOT_IN` includes nodes without it.",
        "IN",
    ),
    Entry("placement.affinity.nodes.required[].values", "list of texts", "Only with `IN` and `NOT_IN`.", "none"),
    Entry(
        "placement.affinity.nodes.preferred",
        "list, at most 32",
        "Prefer nodes that meet these terms; fields as above, and:",
    ),
    Entry("placement.affinity.nodes.preferred[].weight", "1 to 100", "Weight of this preference.", "1"),
    Entry(
        "placement.affinity.workloads.required",
        "list, at most 32",
        "Only near a task of each of these workloads, in the same namespace.",
    ),
    Entry(
        "placement.affinity.workloads.required[].workload",
        "name",
        "Name of the workload. Either this or `labels`.",
        "none",
    ),
    Entry("placement.affinity.workloads.required[].labels", "mapping", "All workloads with these labels.", "none"),
    Entry(
        "placement.affinity.workloads.required[].topology",
        "`node`, `zone` or `region`",
        "Near means: on the same node, in the same zone or region.",
        "node",
    ),
    Entry(
        "placement.affinity.workloads.preferred",
        "list, at most 32",
        "Prefer places near these workloads; fields as above, and `weight`.",
    ),
    Entry(
        "placement.antiAffinity.workloads.required",
        "list, at most 32",
        "Not near any task of these workloads, which may include its own; fields as above.",
    ),
    Entry(
        "placement.antiAffinity.workloads.preferred",
        "list, at most 32",
        "Avoid places near these workloads; fields as above, and `weight`.",
    ),
)
