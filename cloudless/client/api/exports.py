"""The public names of `cloudless.client`, in the order of the API reference. Every name is a compatibility promise."""

from cloudless.client.api.async_bridge import AsyncStream
from cloudless.client.api.async_classes import (
    AsyncBackups,
    AsyncCluster,
    AsyncCompose,
    AsyncEvents,
    AsyncImages,
    AsyncNodes,
    AsyncRollout,
    AsyncRoutes,
    AsyncRuns,
    AsyncSecrets,
    AsyncTasks,
    AsyncVolumes,
    AsyncWorkloads,
)
from cloudless.client.api.backups import Backup, Backups
from cloudless.client.api.cluster import Cluster
from cloudless.client.api.compose import Compose
from cloudless.client.api.compose_results import (
    ComposeChange,
    ComposeLogLine,
    ComposePlan,
    ComposeProject,
    ComposeRelease,
    ComposeRollback,
    ComposeService,
)
from cloudless.client.api.entry_points import connect, connect_async
from cloudless.client.api.events import Event, Events
from cloudless.client.api.images import Image, Images
from cloudless.client.api.logs import LogLine
from cloudless.client.api.nodes import Node, Nodes
from cloudless.client.api.request_log import HttpRequest
from cloudless.client.api.routes import Route, Routes, RouteTraffic
from cloudless.client.api.runs import Run, Runs
from cloudless.client.api.secrets import Secret, Secrets
from cloudless.client.api.standbys import Standby
from cloudless.client.api.stream import Stream
from cloudless.client.api.tasks import ExecResult, Task, Tasks
from cloudless.client.api.volumes import UndoSnapshot, Volume, Volumes
from cloudless.client.api.workloads import Rollout, Workload, WorkloadChange, Workloads
from cloudless.client.progress import ProgressEvent, ProgressKind
from cloudless.core.monitoring.loss_report import LossReport, NameOutcome, QuorumOutcome, TaskOutcome, VolumeOutcome

__all__ = [  # noqa: RUF022
    "connect", "connect_async", "Cluster", "AsyncCluster",
    "Workloads", "AsyncWorkloads", "Workload", "Rollout", "AsyncRollout", "WorkloadChange", "LogLine",
    "Runs", "AsyncRuns", "Run",
    "Tasks", "AsyncTasks", "Task", "ExecResult",
    "Nodes", "AsyncNodes", "Node", "LossReport", "NameOutcome", "QuorumOutcome", "TaskOutcome", "VolumeOutcome",
    "Volumes", "AsyncVolumes", "Volume", "UndoSnapshot", "Standby",
    "Backups", "AsyncBackups", "Backup",
    "Secrets", "AsyncSecrets", "Secret",
    "Images", "AsyncImages", "Image",
    "Routes", "AsyncRoutes", "Route", "RouteTraffic", "HttpRequest",
    "Compose", "AsyncCompose", "ComposeProject", "ComposeService", "ComposeChange", "ComposePlan", "ComposeLogLine",
    "ComposeRelease", "ComposeRollback",
    "Events", "AsyncEvents", "Event",
    "Stream", "AsyncStream", "ProgressEvent", "ProgressKind",
]  # fmt: skip
