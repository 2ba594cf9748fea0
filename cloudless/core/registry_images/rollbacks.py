"""Apply the rollback of a Compose project to its pulled tags, and describe the effects for users."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from cloudless.core.model import ComposeProjectRecord, WorkloadRecord
from cloudless.core.registry_images.selection import AnyWorkload, map_pulled_tags, select_digests
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.registry_digests import read_digests

Services = Mapping[str, WorkloadRecord]


def reject_pulls(
    project: ComposeProjectRecord, replaced: Iterable[WorkloadRecord], restored: Services, number: int
) -> ComposeProjectRecord:
    """Mark the digests that rollback release `number` replaces, so that a restart does not deploy them again."""
    reverted = {
        (image, digest)
        for record in replaced
        if record.name in restored
        for image, digest in read_digests(record.spec).items()
        if read_digests(restored[record.name].spec).get(image) != digest
    }
    tags = (
        replace(tag, rollback_number=number) if (tag.image, tag.digest) in reverted else tag
        for tag in project.pulled_tags
    )
    return replace(project, pulled_tags=tuple(tags))


def describe_unrestored_images(deployed: Services, restored: Services) -> Iterator[str]:
    """Describe the tags that return from a digest to whichever image each node has."""
    for name in sorted(deployed.keys() & restored.keys()):
        for image, digest in read_digests(restored[name].spec).items():
            if not digest and read_digests(deployed[name].spec).get(image):
                yield (
                    f"the image of {name} is not restored, because the release has no digest for {image}; new tasks "
                    "use the version on their node, so deploy the earlier version as NAME@DIGEST"
                )


def describe_rejected_pulls(view: View, workload: AnyWorkload) -> Iterator[str]:
    pulled = map_pulled_tags(view, workload)
    for image, digest in select_digests(view, workload).items():
        if image in pulled and pulled[image].digest != digest:
            yield f"image {image} stays at the version that a rollback restored; use `up --pull always` to update it"
