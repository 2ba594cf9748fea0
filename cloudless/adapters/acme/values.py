"""What is said to an ACME authority and by it, without the library."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.network.certificates.orders import Failure
from cloudless.core.text.controls import show_controls

WORDS_MAX = 700


class AcmeFailed(Exception):
    """Ends an attempt. It becomes part of the host's record, and is no request's answer."""

    def __init__(self, words: str, *, refused: bool = False, retry_after_ms: int = 0) -> None:
        words = show_controls(" ".join(words[:WORDS_MAX].encode(errors="replace").decode().split()))
        super().__init__(words)
        self.failure = Failure(words, refused, retry_after_ms)


@dataclass(frozen=True, slots=True)
class Account:
    """Who the cluster is at the authority of `directory`, whose server is trusted by `roots` beside the system's."""

    directory: str
    key_pem: bytes = field(repr=False)
    email: str = ""
    roots: str = ""


class OrderStatus(Enum):
    """It waits for validation, for the request to sign, for the signature, to be fetched. A failed one is raised."""

    PENDING = "pending"
    READY = "ready"
    PROCESSING = "processing"
    VALID = "valid"


@dataclass(frozen=True, slots=True, kw_only=True)
class Order:
    """An order as the authority has it.

    `token` "": no challenge is open. `challenge_url` "": validation need not be asked for (again). `pause_s`: how long
    the authority wants to be left alone before the next look.
    """

    url: str
    status: OrderStatus
    finalize_url: str
    certificate_url: str = ""
    challenge_url: str = ""
    token: str = ""
    answer: str = ""
    pause_s: float = 0.0
