"""The workload model, which describes what to run, how many replicas to run, and how to place and update them.

`WorkloadSpec` contains every field that a manifest can have. Fields that are recognized but not implemented yet are
marked in `core.manifest.declarations`. A manifest that sets such a field is rejected, so no field is silently ignored.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.model.container import ContainerSettings
from cloudless.core.model.placement import Placement
from cloudless.core.model.port import Port
from cloudless.core.model.probe import Probe
from cloudless.core.model.resources import Limits, Resources
from cloudless.core.model.rollout import Rollout
from cloudless.core.model.run import PreDeployStep, RunSchedule
from cloudless.core.model.secret import ConfigFile, SecretUse
from cloudless.core.model.security import SecurityContext
from cloudless.core.model.service import ServiceSpec
from cloudless.core.model.start_order import StartAfter
from cloudless.core.model.storage.volume import Volume
from cloudless.core.model.unknown_fields import Evolving, Record


class ExecutorKind(Enum):
    """The type of executor that runs a task on its node."""

    PROCESS = "process"
    DOCKER = "docker"


class WorkloadMode(Enum):
    """Whether a workload runs a fixed number of replicas or one task on every eligible node."""

    REPLICATED = "REPLICATED"
    PER_NODE = "PER_NODE"


class ImagePullPolicy(Enum):
    """The policy that determines when a node pulls a task's image.

    The image is pulled before each attempt, only if it is missing, or never. With NEVER, the image must already exist.
    """

    ALWAYS = "ALWAYS"
    IF_NOT_PRESENT = "IF_NOT_PRESENT"
    NEVER = "NEVER"


class Reconcile(Enum):
    """The policy that selects which task to keep when a node reconnects after its task was replaced.

    KEEP_ORIGINAL     keeps the original task if it is still running
    KEEP_REPLACEMENT  keeps the replacement once it is ready (see `core.orchestration.reconcile_policy`)
    BEST              keeps the task that is ready or, if both are ready, the task on the more suitable node
    """

    KEEP_ORIGINAL = "KEEP_ORIGINAL"
    KEEP_REPLACEMENT = "KEEP_REPLACEMENT"
    BEST = "BEST"


class KillMode(Enum):
    """The processes that receive the stop signal when a task is stopped, as in systemd's `KillMode`.

    Any processes that remain at the end are killed.

    MIXED          the main process first, and the other processes after it has exited
    CONTROL_GROUP  all processes of the task at the same time
    """

    MIXED = "MIXED"
    CONTROL_GROUP = "CONTROL_GROUP"


class RestartCondition(Enum):
    """The condition under which the agent restarts a task that has exited."""

    ALWAYS = "ALWAYS"
    ON_FAILURE = "ON_FAILURE"
    NEVER = "NEVER"


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartPolicy(Evolving):
    """The policy that controls how an agent restarts a task that has exited.

    The task fails after `max_retries` consecutive restarts without running for a full minute. 0 means no limit. The
    n-th consecutive restart is delayed by `backoff_s * 2**(n-1)`, up to 60 s.
    """

    condition: RestartCondition = RestartCondition.ALWAYS
    max_retries: int = 0
    backoff_s: float = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadSpec(Evolving):
    """The user's specification of a workload, with all defaults filled in.

    - `requests` are the resources that are reserved for each task, and `limits` are the most that it may use.
    - `priority` determines which tasks are placed first when capacity is short. Higher values come first.
    - `replicas` is ignored in PER_NODE mode.
    - `lost_after_s` is how long a task on an unreachable node stays "unknown" before it is replaced.
    - `stop_after_s` is how long an agent keeps the task running without contact to a coordinator. 0 means forever.
    - `stop_grace_s` is the time between the stop signal and SIGKILL.
    - `init` runs Docker's init as a container's first process to reap zombies, unless the image has its own init.
    - `working_dir` and `stop_signal` (one of SIGNALS) use the default of the executor or the image if they are empty.
    - `gives_gpus` means that a task gets access to the GPUs that it requests. Otherwise, the GPUs are only counted for
      scheduling. It cannot be set in a manifest.
    - `image_digest` identifies the content of `image` if it was pushed to the cluster. It cannot be set in a manifest.
    - `registry_digest` is the digest that the tag in `image` is pinned to. It cannot be set in a manifest.
    - `after` lists the dependencies that must be met before the first tasks start, or the new tasks of a rollout.
    - With a `schedule`, the workload has runs instead of replicas. `replicas` is then 1, or 0 while it is suspended.
    - `log_size_mb` limits the retained output of each attempt, and 0 means 20 MiB. For a process, the limit applies to
      stdout and stderr separately.

    The defaults in this class are the defaults of version 0.1, because they apply to stored records that lack a field.
    `core.manifest.defaults` defines the current defaults for fields that a manifest omits.
    """

    executor: ExecutorKind = ExecutorKind.PROCESS
    image: str = ""
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    ports: tuple[Port, ...] = ()
    requests: Resources = field(default_factory=lambda: Resources(cpu_millicores=100, memory_mb=64))
    replicas: int = 1
    placement: Placement = field(default_factory=Placement)
    restart_policy: RestartPolicy = field(default_factory=RestartPolicy)
    rollout: Rollout = field(default_factory=Rollout)
    stop_grace_s: float = 10.0
    lost_after_s: float = 0.0
    liveness_probe: Probe | None = None
    readiness_probe: Probe | None = None
    volumes: tuple[Volume, ...] = ()
    limits: Limits = field(default_factory=Limits)
    security_context: SecurityContext = field(default_factory=SecurityContext)
    image_pull_policy: ImagePullPolicy = ImagePullPolicy.IF_NOT_PRESENT
    mode: WorkloadMode = WorkloadMode.REPLICATED
    priority: int = 0
    reconcile: Reconcile = Reconcile.KEEP_REPLACEMENT
    stop_after_s: float = 0.0
    init: bool = False
    kill_mode: KillMode = KillMode.CONTROL_GROUP
    secrets: tuple[SecretUse, ...] = ()
    files: tuple[ConfigFile, ...] = ()
    working_dir: str = ""
    stop_signal: str = ""
    log_size_mb: int = 0
    container: ContainerSettings = field(default_factory=ContainerSettings)
    gives_gpus: bool = False
    after: tuple[StartAfter, ...] = ()
    service: ServiceSpec = field(default_factory=ServiceSpec)
    image_digest: str = ""
    schedule: RunSchedule | None = None
    pre_deploy: tuple[PreDeployStep, ...] = ()
    registry_digest: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadRecord(Record):
    """The stored record of a workload.

    `uid` distinguishes a workload from an earlier workload with the same name. `generation` is incremented with each
    change to the spec. `task_generation` is the generation in which the task template last changed, so that scaling
    does not restart any tasks. If `deleted_at_ms` is positive, the tasks are being stopped, and the record is deleted
    afterward.

    A template change starts a rollout, which is identified by the generation of that change. `rollout_generation` is
    this generation, or 0 if the template has never changed. The rollout is paused if `paused_generation` equals
    `rollout_generation`, and promoted if `promoted_generation` does. A pause or promotion therefore never affects the
    next rollout.

    - `rollback_of` is the template generation that was rolled back, or 0 if the current template is not a rollback.
    - `history` lists the generations whose templates are retained in `RevisionRecord`s, oldest first.
    - `traceparent` is the W3C trace context of the user's last change, or "" if the change was not traced. It does not
      affect any decision.
    - `created_level` is the cluster's feature level when the workload was created, where "" means 0.1.
    - `defaults_level` is the feature level whose defaults the workload has, where "" means 0.1.
    - `env_names` lists the environment variables in manifest order. If it is empty, the order is alphabetical.
    - `resumed_generation` is the task generation whose containers keep the files of the containers that they replace.
    - `failed_pre_deploy_run` is the number of the pre-deploy run whose failure led to a rollback. The next deployment
      resets it to 0.
    """

    namespace: str
    name: str
    uid: str
    spec: WorkloadSpec
    generation: int = 1
    task_generation: int = 1
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    created_at_ms: int = 0
    updated_at_ms: int = 0
    deleted_at_ms: int = 0
    rollout_generation: int = 0
    paused_generation: int = 0
    promoted_generation: int = 0
    rollback_of: int = 0
    history: tuple[int, ...] = ()
    traceparent: str = ""
    created_level: str = ""
    env_names: tuple[str, ...] = ()
    defaults_level: str = ""
    resumed_generation: int = 0
    failed_pre_deploy_run: int = 0

    @property
    def has_open_ports(self) -> bool:
        """Whether the defaults leave all ports open to everyone, and tasks use the name server of their host."""
        return self.defaults_level in ("", "0.1", "0.2")
