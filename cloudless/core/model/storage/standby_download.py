"""The images and folders that a node downloads before it takes over tasks."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from cloudless.core.model.node_condition import NodeCondition
from cloudless.core.model.unknown_fields import Evolving
from cloudless.core.model.workload import ImagePullPolicy

STANDBY_DOWNLOAD_FAILED = "standby-download-failed"
"""The kind of the node condition that reports a failed download."""
COMPLETED_MAX = 4_096
ERRORS_MAX = 256
KEY_LENGTH_MAX = 16
ERROR_LENGTH_MAX = 512


@dataclass(frozen=True, slots=True, kw_only=True)
class StandbyDownload(Evolving):
    """Either an `image` or a `folder`. `digest` is the pushed version, or "" for an image from a registry.

    `generation` is set only with the pull policy ALWAYS, so that each new task template pulls the image again.
    """

    namespace: str
    image: str = ""
    folder: str = ""
    digest: str = ""
    image_pull_policy: ImagePullPolicy = ImagePullPolicy.IF_NOT_PRESENT
    generation: int = 0

    @property
    def key(self) -> str:
        """Identifies the download in a `DownloadReport`. Agents and coordinators of all releases must agree on it."""
        fields = (self.namespace, self.image, self.folder, self.digest, self.image_pull_policy.value, self.generation)
        return hashlib.blake2b("\0".join(map(str, fields)).encode(), digest_size=8).hexdigest()

    @property
    def subject(self) -> str:
        return f"folder {self.folder}" if self.folder else f"image {self.image}"


@dataclass(frozen=True, slots=True, kw_only=True)
class DownloadReport(Evolving):
    """The state of a node's downloads, by their keys. A download that is not listed is still in progress."""

    completed: tuple[str, ...] = ()
    errors: Mapping[str, str] = field(default_factory=dict)


def truncate_report(report: DownloadReport) -> DownloadReport:
    errors = sorted(report.errors.items())[:ERRORS_MAX]
    return replace(
        report,
        completed=tuple(key[:KEY_LENGTH_MAX] for key in report.completed[:COMPLETED_MAX]),
        errors={key[:KEY_LENGTH_MAX]: error[:ERROR_LENGTH_MAX] for key, error in errors},
    )


def redact_download_failure(condition: NodeCondition) -> NodeCondition:
    """Hide the details of a failed download from a user who is restricted to namespaces."""
    if condition.kind != STANDBY_DOWNLOAD_FAILED:
        return condition
    return replace(condition, message="cannot download an image or folder for a standby or a move")
