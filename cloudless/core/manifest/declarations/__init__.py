"""The declaration of every manifest field.

The parser, the serializer, the reference page, the JSON Schema, the privilege check and the version gates are all
derived from these declarations. `fields.declaration.Field` explains the options, and `CONTRIBUTING.md` has a checklist.
The custom parsers and the cross-field checks that a declaration names are in the modules of `core.manifest`.
"""

from functools import partial

from cloudless.core.manifest.declarations.isolation import CONTAINERS, SECURITY
from cloudless.core.manifest.declarations.lifecycle import HEALTH, ROLLOUT
from cloudless.core.manifest.declarations.name_resolution import NAME_RESOLUTION
from cloudless.core.manifest.declarations.network import INGRESS, PORTS
from cloudless.core.manifest.declarations.runs import RUNS
from cloudless.core.manifest.declarations.scheduling import PLACEMENT, REPLICAS, RESOURCES
from cloudless.core.manifest.declarations.storage import FILES, SECRETS, VOLUMES
from cloudless.core.manifest.declarations.task import TASK
from cloudless.core.manifest.fields.declaration import Field, Record, always
from cloudless.core.manifest.fields.value_types import TEXT, Custom
from cloudless.core.manifest.file_format_detection import FOREIGN_FIELDS
from cloudless.core.manifest.names import NAME, build_label_map, read_name
from cloudless.core.model import WorkloadRecord, WorkloadSpec

DEFAULT_NAMESPACE = "default"

ANNOTATIONS_MAX = 64
ANNOTATION_LENGTH_MAX = 4_096

METADATA = Record(
    WorkloadRecord,
    (
        Field("name", "name", NAME, "The name of the workload, which is also its DNS name.", required=True),
        Field(
            "namespace",
            "namespace",
            Custom(partial(read_name, default=DEFAULT_NAMESPACE), TEXT),
            "The namespace of the workload. By default, it is taken from `-n`, `CLOUDLESS_NAMESPACE` or the context.",
            default=DEFAULT_NAMESPACE,
            written=always,
        ),
        Field("labels", "labels", build_label_map(64), "Labels that select the workload in commands and affinities."),
        Field(
            "annotations",
            "annotations",
            build_label_map(ANNOTATIONS_MAX, length_max=ANNOTATION_LENGTH_MAX),
            "Additional information about the workload, for users and tools.",
        ),
    ),
)

SECTIONS: dict[str, tuple[Field, ...]] = {
    "Task": (*TASK, VOLUMES, FILES, SECRETS),
    "Ports and names": (*PORTS, *NAME_RESOLUTION),
    "Ingress": (INGRESS,),
    "Resources": RESOURCES,
    "Replicas and start order": REPLICAS,
    "Placement": PLACEMENT,
    "Health and lifecycle": HEALTH,
    "Rollout": ROLLOUT,
    "Jobs and hooks": RUNS,
    "Containers": CONTAINERS,
    "Security": SECURITY,
}
"""The fields of `spec`, grouped by the sections of the reference page."""

SPEC = Record(
    WorkloadSpec,
    tuple(field for fields in SECTIONS.values() for field in fields),
    equivalents=FOREIGN_FIELDS,
    key_order="""
        executor command args env ports resources.requests.cpu resources.requests.memory resources.requests.storage
        resources.requests.bandwidth resources.requests.gpu replicas placement.regions placement.zones
        placement.nodeSelector placement.spreadTopology restartPolicy.policy restartPolicy.maxRetries
        restartPolicy.backoff rollout.strategy rollout.maxSurge rollout.maxUnavailable stopGrace lostAfter image
        imagePullPolicy mode priority resources.limits.cpu resources.limits.memory resources.limits.pids volumes
        livenessProbe readinessProbe securityContext.runAsUser securityContext.runAsGroup
        securityContext.supplementalGroups securityContext.options securityContext.runAsNonRoot
        securityContext.readOnlyRoot securityContext.capabilities.add securityContext.capabilities.drop
        securityContext.privateTmp securityContext.privileged securityContext.rlimits placement.tolerations
        placement.affinity.nodes.required placement.affinity.nodes.preferred placement.affinity.workloads.required
        placement.affinity.workloads.preferred placement.antiAffinity.workloads.required
        placement.antiAffinity.workloads.preferred rollout.minAvailable rollout.batchSize rollout.pauseDuration
        rollout.minReady rollout.progressDeadline rollout.autoRollback rollout.canary rollout.autoPromote reconcile
        stopAfter init killMode workingDir stopSignal logSize tty stdin hostname extraHosts dns.servers dns.search
        dns.options shmSize sysctls hostNetwork hostPid hostIpc tmpfs discoverPorts devices containerLabels secrets
        after files aliases networks drainTimeout ingress
    """,
)
