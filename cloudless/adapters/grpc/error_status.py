"""Convert between cloudless exceptions and gRPC statuses. The status is a `google.rpc.Status` that contains an
`ErrorDetail`.

A status is sent in the trailing metadata, which gRPC limits to 8 KiB. An error may quote the rejected input and list a
thousand problems, so both the text and the problem list are truncated to fit.
"""

from __future__ import annotations

from collections.abc import Sequence

import grpc
from google.protobuf import any_pb2
from google.rpc import code_pb2, status_pb2
from grpc_status import rpc_status

from cloudless.errors import (
    BadSettings,
    CloudlessError,
    CommitUncertain,
    Compacted,
    FieldViolation,
    InvalidSpec,
    Unavailable,
    UserError,
    error_with_code,
    outcome_of,
)
from cloudless.rpc.v1 import common_pb2 as pb

# The status text is sent twice, once percent-encoded (three bytes per non-ASCII byte). The detail is sent once, as
# base64.
TEXT_BYTES_MAX = 400
MESSAGE_BYTES_MAX = 800
PROBLEM_BYTES_MAX = 400
PROBLEMS_BYTES_MAX = 2_000


def to_status(error: CloudlessError, coordinator_id: str) -> grpc.Status:
    """Convert a cloudless exception to a gRPC error status."""
    detail = pb.ErrorDetail(
        code=error.code,
        message=_truncate(error.message, MESSAGE_BYTES_MAX),
        hint=_truncate(error.hint, TEXT_BYTES_MAX),
        retryable=error.retryable,
        coordinator_id=coordinator_id,
        reason_code=_truncate(error.reason_code, PROBLEM_BYTES_MAX),
    )
    target = detail.problems if isinstance(error, InvalidSpec | BadSettings) else detail.manifest_problems
    target.extend(_truncate_problems(getattr(error, "problems", ())))
    packed = any_pb2.Any()
    packed.Pack(detail)
    code = code_pb2.Code.Value(outcome_of(type(error)).grpc_status)
    text = _truncate(str(error), TEXT_BYTES_MAX)
    status: grpc.Status = rpc_status.to_status(status_pb2.Status(code=code, message=text, details=[packed]))
    return status


def _truncate(text: str, bytes_max: int) -> str:
    """Truncate `text` to `bytes_max` bytes of UTF-8. Unpaired surrogates, which YAML can produce, are replaced."""
    raw = text[: bytes_max + 1].encode("utf-8", "replace")
    if len(raw) <= bytes_max:
        return raw.decode()
    return raw[: bytes_max - 3].decode("utf-8", "ignore") + "…"


def _truncate_problems(problems: Sequence[FieldViolation]) -> list[pb.Problem]:
    """Truncate a list of validation errors so that it fits in a gRPC status. A final entry reports how many problems
    were omitted.
    """
    included: list[pb.Problem] = []
    size = 0
    for problem in problems:
        field, message = _truncate(problem.field, PROBLEM_BYTES_MAX), _truncate(problem.message, PROBLEM_BYTES_MAX)
        workload = _truncate(problem.workload, PROBLEM_BYTES_MAX)
        reason_code = _truncate(problem.reason_code, PROBLEM_BYTES_MAX)
        entry = pb.Problem(field=field, message=message, workload=workload, reason_code=reason_code, line=problem.line)
        size += entry.ByteSize() + 4  # The tag and the length of the entry.
        if size > PROBLEMS_BYTES_MAX:
            return [*included, pb.Problem(message=f"and {len(problems) - len(included)} more")]
        included.append(entry)
    return included


def from_rpc_error(error: grpc.RpcError) -> CloudlessError:
    """Convert a gRPC error to a cloudless exception. Transport errors become Unavailable or CommitUncertain."""
    detail = find_detail(error)
    if detail is not None:
        return _from_detail(detail).with_reason(detail.reason_code)
    code, text = error.code(), error.details() or ""
    if code is grpc.StatusCode.UNAVAILABLE:
        return Unavailable("the server is unreachable" if not text or "failed to connect" in text.lower() else text)
    if code in (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED):
        return CommitUncertain(text or "the request timed out")
    return CloudlessError(f"{code.name.lower().replace('_', ' ')}: {text}")


def is_transport_error(error: CloudlessError) -> bool:
    """Return whether a gRPC call failed at the transport level. An error response from a coordinator is not a transport
    error.
    """
    return isinstance(error.__cause__, grpc.RpcError) and find_detail(error.__cause__) is None


def find_detail(error: grpc.RpcError) -> pb.ErrorDetail | None:
    """Return the ErrorDetail of a failed call, or None if the call has no ErrorDetail."""
    try:
        status = rpc_status.from_call(error)
    except (ValueError, AttributeError):
        return None
    for packed in status.details if status is not None else ():
        detail = pb.ErrorDetail()
        if packed.Is(pb.ErrorDetail.DESCRIPTOR) and packed.Unpack(detail):
            return detail
    return None


def _from_detail(detail: pb.ErrorDetail) -> CloudlessError:
    error_type = error_with_code(detail.code)
    received = detail.problems or detail.manifest_problems
    problems = [
        FieldViolation(problem.field, problem.message, problem.workload, problem.reason_code, problem.line)
        for problem in received
    ]
    if issubclass(error_type, InvalidSpec):
        return error_type(problems, hint=detail.hint)
    if issubclass(error_type, UserError):
        return error_type(detail.message, hint=detail.hint, problems=problems)
    if issubclass(error_type, Compacted):
        return CloudlessError(detail.message, hint=detail.hint)
    try:
        return error_type(detail.message, hint=detail.hint)
    except TypeError:
        return CloudlessError(detail.message, hint=detail.hint)
