"""Records of completed API requests, which are used to deduplicate retries. A retried request receives the original
response.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Record


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestRecord(Record):
    """The stored result of a request that modified the cluster state.

    The record is written in the same transaction as the change, so both have the same revision. `fingerprint` is a hash
    of the request content. A request that reuses the ID with different content is rejected. `answer` is the original
    response, encoded as JSON.
    """

    id: str
    fingerprint: str
    answer: str = ""
    at_ms: int = 0
