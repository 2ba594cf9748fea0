"""Summarize the image updates that a destination has not received yet.

The summary covers all namespaces, and is sent only if there is news. Each new digest, and each tag whose check fails
twice in a row, is reported once.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from cloudless.core.model.notification import NotificationStatus, NotifiedImage
from cloudless.core.monitoring.notifications.markup import disable_markup
from cloudless.core.monitoring.notifications.messages import Message, shorten
from cloudless.core.registry_images.deployed_images import DeployedImage, ImageState

PERIOD_MS = 24 * 3_600_000
REPORTED_FAILURE = 2
"""The consecutive failure that is reported. Otherwise, an expired login would look like an absence of updates."""
TAGS_MAX = 1_000
"""Bounds the size of the delivery state."""
IMAGES_SHOWN_MAX = 15


def is_check_due(status: NotificationStatus, now_ms: int) -> bool:
    """The absolute value prevents a timestamp from a wrong clock from suppressing checks."""
    return not status.images_checked_at_ms or abs(now_ms - status.images_checked_at_ms) >= PERIOD_MS


def plan_summary(
    status: NotificationStatus, images: Sequence[DeployedImage], origin: str, now_ms: int
) -> tuple[Message | None, NotificationStatus]:
    """Return the message, if there is any news, and the delivery state after it has been sent."""
    earlier = {(entry.namespace, entry.image): entry for entry in status.images}
    updates, failures, entries = [], [], []
    for image in _merge_versions(images)[:TAGS_MAX]:
        entry = earlier.get((image.namespace, image.image), NotifiedImage(namespace=image.namespace, image=image.image))
        entry = replace(entry, failures=entry.failures + 1 if image.state is ImageState.UNKNOWN else 0)
        if entry.failures == REPORTED_FAILURE:
            failures.append(image)
        if image.state is ImageState.OUTDATED and image.check.digest != entry.digest:
            updates.append(image)
            entry = replace(entry, digest=image.check.digest)
        if entry.digest or entry.failures:
            entries.append(entry)
    message = _format_summary(updates, failures, origin) if updates or failures else None
    return message, replace(status, images=tuple(entries), images_checked_at_ms=now_ms)


def _merge_versions(images: Sequence[DeployedImage]) -> list[DeployedImage]:
    """Return one entry for each tag of a namespace. The checker lists outdated versions first."""
    tags: dict[tuple[str, str], DeployedImage] = {}
    for image in images:
        first = tags.setdefault((image.namespace, image.image), image)
        if first is not image and first.state is image.state:
            tags[image.namespace, image.image] = replace(first, workloads=first.workloads + image.workloads)
    return list(tags.values())


def _format_summary(updates: Sequence[DeployedImage], failures: Sequence[DeployedImage], origin: str) -> Message:
    if updates:
        title = "1 image update is available" if len(updates) == 1 else f"{len(updates)} image updates are available"
    else:
        title = f"Cannot check {len(failures)} image{'' if len(failures) == 1 else 's'} for updates"
    paragraphs = [*_describe_images(updates, "Update"), *_describe_images(failures, "Unknown")]
    paragraphs.append(["Nothing was deployed. Run `cloudless image outdated` for the complete list.", origin])
    body = "\n\n".join("\n".join(disable_markup(shorten(line)) for line in lines) for lines in paragraphs)
    return Message(f"cloudless: {title}", body, "info")


def _describe_images(images: Sequence[DeployedImage], label: str) -> Iterator[list[str]]:
    for image in images[:IMAGES_SHOWN_MAX]:
        names = ", ".join(f"{record.namespace}/{record.name}" for record in image.workloads)
        commands = [f"Deploy: `{image.update_command}`"] if image.update_command else []
        yield [f"{label}: {image.image}, used by {names}", *(f"Note: {note}" for note in image.notes), *commands]
    if len(images) > IMAGES_SHOWN_MAX:
        yield [f"{label}: {len(images) - IMAGES_SHOWN_MAX} more."]
