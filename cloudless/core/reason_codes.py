"""Reason codes, which are fixed markers that let programs identify a status message.

These messages are stored in etcd or in an agent's journal as plain strings, and they travel between releases during an
upgrade. The value of each code is therefore a fixed marker inside the message. Earlier releases write and search for
the same markers, so a marker never changes. The rest of a message can be reworded freely.
"""

from __future__ import annotations

from enum import StrEnum


class ReasonCode(StrEnum):
    """A fixed marker that identifies a type of message.

    The sender includes the code in its message, and the receiver calls `matches`.
    """

    MEMBER_REMOVAL_BLOCKED = "is not removed"
    """Marks an autopilot status that explains why a dead voter cannot be removed yet."""
    VOLUME_KEEPS_FILES = "keeps its own"
    """Marks a task message about a volume that keeps files that differ from the pushed folder."""
    SHARED_DATABASE = "warning: volume "
    """Marks a task message that warns that another task writes to the data directory of a database."""
    WAITING_FOR_WRITER = "to stop because it is"
    """Marks the message of a task that cannot start until another task on its node has stopped using a volume."""
    AWAITING_WORKLOAD = "are waiting until workload"
    """Marks the message about an unmet start condition. The name of the dependency follows the marker."""
    OUTDATED_VALUES = "--new-values"
    """Marks an apply warning about tasks that use outdated versions of secrets or configs."""
    PORT_RESERVED = "is reserved by cloudless"
    """Marks the rejection of a port that cloudless listens on. The marker follows the port, as in `port 8080/tcp`."""
    NAMESPACE_FORBIDDEN = "cannot access namespace"
    """Marks the rejection of a request for a namespace that the caller's identity is not bound to."""
    INCREMENT_FAILED = "the incremental transfer failed"
    """Marks the error of a snapshot transfer that may succeed as a full copy."""
    DIGEST_MISSING = "the registry does not have the digest"
    """Marks the error of a pull by digest, for example after the registry has deleted a pinned image."""
    IMAGE_NOT_UPDATED = "the image is not updated"
    """Marks the warning of a start or restart whose pull has failed."""
    SOURCE_UNREACHABLE = "no direct connection to node"
    """Marks the error of a snapshot transfer that may succeed if a coordinator relays it."""
    STOPS_FIRST = "the old task stops first because"
    """Marks the reason why an update that prefers to start the new task first could not do so."""
    OUT_OF_MEMORY = "ran out of memory"
    """Marks the exit message of a task after an OOM kill."""
    CONTAINER_PAUSED = "the container is paused"
    """Marks the message of a running task after `docker pause`."""
    STOPPED_EXTERNALLY = "was stopped through Docker"
    """Marks the exit message of a task after `docker stop` or `docker kill`."""
    TARGET_DATA_MISSING = "the repositories of target"
    """Marks the error of a backup target that responds but lacks its repositories, as with an unmounted disk."""

    def matches(self, message: str) -> bool:
        """Return whether `message` contains this reason code."""
        return self.value in message
