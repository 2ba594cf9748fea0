"""Plan the deployment of another digest of a tag. Nothing else in the specs changes."""

from __future__ import annotations

from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration import SpecChange, change_spec
from cloudless.core.registry_images.deployed_images import list_container_workloads
from cloudless.core.registry_images.selection import follows_tag
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.registry_digests import read_digests, with_digests
from cloudless.errors import NotFound


def get_tag_users(view: View, namespace: str, image: str) -> list[WorkloadRecord]:
    """Return the workloads that can be pinned to a digest of the tag. Raises NotFound."""
    records = (record for record in list_container_workloads(view, namespace) if not follows_tag(record))
    if users := [record for record in records if image in read_digests(record.spec)]:
        return users
    raise NotFound(
        f"no workload in namespace {namespace} pins the registry tag {image}",
        hint="run `cloudless image outdated --all` to see the deployed images",
    )


def plan_tag_update(view: View, namespace: str, image: str, digest: str, now_ms: int) -> list[SpecChange]:
    """Update all users of the tag together, so that a web service and its workers run the same code."""
    return [
        change_spec(view, record, with_digests(record.spec, digests | {image: digest}), now_ms)
        for record in get_tag_users(view, namespace, image)
        if (digests := read_digests(record.spec))[image] != digest
    ]
