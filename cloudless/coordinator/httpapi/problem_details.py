"""Convert errors to HTTP problem details (RFC 9457). Each error type has its own HTTP status code."""

from __future__ import annotations

import json
from typing import Any

from cloudless.adapters.http.messages import HttpResponse
from cloudless.errors import CloudlessError, outcome_of

PROBLEM_JSON = "application/problem+json"
RETRY_AFTER_S = 1
PROBLEMS_MAX = 100
TEXT_LENGTH_MAX = 4_000


def describe_error(error: CloudlessError, coordinator_id: str, revision: int) -> dict[str, Any]:
    """Return the problem document for an error as a dictionary. `revision` is the current revision of the state."""
    return {
        "type": f"urn:cloudless:error:{error.code}",
        "title": error.code.replace("-", " "),
        "status": outcome_of(type(error)).http_status,
        "detail": _sanitize_text(error.message),
        "code": error.code,
        "hint": _sanitize_text(error.hint),
        "retryable": error.retryable,
        "problems": [
            {"field": _sanitize_text(problem.field), "message": _sanitize_text(problem.message)}
            | ({"workload": _sanitize_text(problem.workload)} if problem.workload else {})
            | ({"reasonCode": _sanitize_text(problem.reason_code)} if problem.reason_code else {})
            | ({"line": problem.line} if problem.line else {})
            for problem in getattr(error, "problems", ())[:PROBLEMS_MAX]
        ],
        "coordinatorId": coordinator_id,
        "revision": str(revision),
    } | ({"reasonCode": _sanitize_text(error.reason_code)} if error.reason_code else {})


def to_problem(error: CloudlessError, coordinator_id: str, revision: int) -> HttpResponse:
    """Return the HTTP error response for a failed call."""
    document = describe_error(error, coordinator_id, revision)
    headers = {"Cache-Control": "no-store"} | ({"Retry-After": str(RETRY_AFTER_S)} if error.retryable else {})
    return HttpResponse(document["status"], json.dumps(document, ensure_ascii=False) + "\n", PROBLEM_JSON, headers)


def _sanitize_text(text: str) -> str:
    """Truncate `text` and replace characters that UTF-8 cannot encode. YAML input can contain lone surrogates."""
    return text[:TEXT_LENGTH_MAX].encode("utf-8", "replace").decode()
