"""Convert a failed gRPC call into a typed error.

A coordinator packs its error as an ErrorDetail into google.rpc.Status (`grpc-status-details-bin`). If the detail is
missing, the transport failed or a different server responded, and the error is derived from the status code alone.
"""

from __future__ import annotations

from typing import Any

from google.protobuf.message import DecodeError
from google.rpc.status_pb2 import Status

from cloudless.client.transport.failover import Failure
from cloudless.errors import (
    OUTCOMES,
    CloudlessError,
    CommitUncertain,
    FieldViolation,
    NoQuorum,
    StoreTimeout,
    Unavailable,
    error_with_code,
)
from cloudless.rpc.v1.common_pb2 import ErrorDetail

_DETAILS_KEY = "grpc-status-details-bin"
_STATUS_HINT = "run `cloudless cluster status` to diagnose the problem"

_TRANSIENT_CODES = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED"}
"""Transport failures that may succeed when retried later or on another coordinator."""

_UNDELIVERED_PHRASES = ("failed to connect", "errors resolving", "resolution failed", "empty address")
"""gRPC reports both a failure to connect and a broken connection as UNAVAILABLE, and only the details differ. With any
other details, the request may have been sent."""

_STATUS_CODE_HINTS = {
    "UNIMPLEMENTED": (
        "upgrade the cluster with `cloudless upgrade`, and check that the address belongs to a coordinator"
    ),
    "RESOURCE_EXHAUSTED": (
        "split the request into smaller requests; the size limit is 1 MiB per manifest and 2 MiB per request"
    ),
}


def to_failure(error: Any, address: str, writes: bool) -> Failure:
    """Convert a gRPC error to a `Failure`, which contains a typed exception and indicates whether the call can be
    retried. The error can come from a blocking or an asyncio call to `address`.
    """
    detail = _find_detail(error)
    if detail is not None:
        typed = to_error(detail)
        return Failure(typed, detail.retryable, answered=True, uncertain=isinstance(typed, CommitUncertain))
    code, details = error.code().name, error.details() or ""
    if writes and code == "UNAVAILABLE" and not any(phrase in details for phrase in _UNDELIVERED_PHRASES):
        lost = Unavailable(f"the connection to {address} was lost ({_first_line(details)})")
        return Failure(lost, retryable=True, answered=False, uncertain=True)
    return Failure(
        _error_from_status(code, details, address, writes),
        retryable=code in _TRANSIENT_CODES,
        answered=False,
        # If the connection was refused, no request was sent. After a later failure, it may have been delivered.
        uncertain=code in ("DEADLINE_EXCEEDED", "CANCELLED"),
    )


def to_error(detail: ErrorDetail) -> CloudlessError:
    """Convert an `ErrorDetail` message to the corresponding exception. Unknown codes from newer versions become a plain
    CloudlessError.
    """
    error_class = error_with_code(detail.code)
    # Bypass the subclass constructors, which differ. The transmitted fields are the same for all classes.
    error = error_class.__new__(error_class)
    hint = detail.hint or (_STATUS_HINT if error_class in (Unavailable, NoQuorum, StoreTimeout) else "")
    CloudlessError.__init__(error, detail.message or detail.code, hint=hint)
    if problems := detail.problems or detail.manifest_problems:
        converted = (FieldViolation(p.field, p.message, p.workload, p.reason_code, p.line) for p in problems)
        error.problems = tuple(converted)  # type: ignore[attr-defined]
    return error.with_reason(detail.reason_code)


def _find_detail(error: Any) -> ErrorDetail | None:
    metadata = dict(iter(error.trailing_metadata() or ()))
    status, detail = Status(), ErrorDetail()
    try:
        status.ParseFromString(metadata.get(_DETAILS_KEY, b""))
        return detail if any(packed.Unpack(detail) for packed in status.details) else None
    except DecodeError:
        return None


def _error_from_status(code: str, details: str, address: str, writes: bool) -> CloudlessError:
    if code == "UNAVAILABLE":
        return Unavailable(f"{address} is not reachable ({_first_line(details)})")
    if code in _TRANSIENT_CODES and writes:
        return CommitUncertain(
            f"{address} did not respond in time; the write may or may not take effect",
            hint="check whether the change was applied before you retry",
        )
    if code in _TRANSIENT_CODES:
        hint = f"{_STATUS_HINT}; if the coordinators are only busy, add `--timeout 60` before the name of the command"
        return StoreTimeout(f"{address} did not respond in time", hint=hint)
    error_class = next((cls for cls, outcome in OUTCOMES.items() if outcome.grpc_status == code), CloudlessError)
    return _create_error(error_class, f"{address}: {details or code}", _STATUS_CODE_HINTS.get(code, ""))


def _create_error(error_class: type[CloudlessError], message: str, hint: str) -> CloudlessError:
    error = error_class.__new__(error_class)
    CloudlessError.__init__(error, message, hint=hint)
    return error


_NO_RESPONSE_PHRASES = ("handshaker shutdown", "handshake timed out", "fd shutdown", "timed out before receiving")
"""The phrases with which gRPC gives up a connection attempt that got no response."""
_BRACKETS = {")": "(", "]": "[", "}": "{"}


def _first_line(details: str) -> str:
    if not details:
        return "no connection"
    if any(phrase in details.lower() for phrase in _NO_RESPONSE_PHRASES):
        return "the connection attempt timed out"
    # gRPC puts the socket error at the end of a long message, sometimes in brackets.
    text = details.splitlines()[0].rpartition("; ")[2].rpartition(": ")[2].rstrip()
    while text.endswith(tuple(_BRACKETS)) and text.count(text[-1]) > text.count(_BRACKETS[text[-1]]):
        text = text[:-1].rstrip()  # the opening bracket was cut off
    return text[:120]
