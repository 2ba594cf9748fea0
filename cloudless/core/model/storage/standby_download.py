"""The images and folders that a standby's node downloads in advance."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from cloudless.core.model.node_condition import NodeCondition
from cloudless.core.model.unknown_fields import Evolving
from cloudless.core.model.workload import ImagePullPolicy

STANDBY_DOWNLOAD_FAILED = "standby-download-failed"
"""The kind of the node condition that reports a failed download."""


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


@dataclass(frozen=True, slots=True, kw_only=True)
class DownloadReport(Evolving):
    """The state of a node's downloads, by their keys. A download that is not listed is still in progress."""

    completed: tuple[str, ...] = ()
    errors: Mapping[str, str] = field(default_factory=dict)


def redact_download_failure(condition: NodeCondition) -> NodeCondition:
    """Hide the details of a failed download from a user who is restricted to namespaces."""
    if condition.kind != STANDBY_DOWNLOAD_FAILED:
        return condition
    return replace(condition, message="cannot download an image or folder for a standby")
