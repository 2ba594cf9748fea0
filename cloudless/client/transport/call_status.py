"""The result of a gRPC call, in a form that does not depend on the gRPC library."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

STATUS_CODES = (
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED",
    "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
)  # fmt: skip
"""The names of the gRPC status codes, indexed by their numbers."""

STREAM_REFUSED = "the server refused the call"
_UNDELIVERED_PHRASES = ("failed to connect", "errors resolving", "resolution failed", "empty address", STREAM_REFUSED)
"""gRPC reports both a failure to connect and a broken connection as UNAVAILABLE. Only the details differ."""


class CallStatus(NamedTuple):
    """`code` is one of `STATUS_CODES`, and `metadata` contains the trailing metadata."""

    code: str
    details: str
    metadata: Mapping[str, Any]

    @property
    def is_connection_lost(self) -> bool:
        """Whether the connection failed after the request may have been sent. This is assumed for unknown details."""
        return self.code == "UNAVAILABLE" and not any(phrase in self.details for phrase in _UNDELIVERED_PHRASES)


def read_status(call: Any) -> CallStatus:
    """Return the status of a finished call or of an error of the gRPC library, either blocking or asyncio."""
    metadata = dict(iter(call.trailing_metadata() or ()))
    return CallStatus(call.code().name, call.details() or "", metadata)
