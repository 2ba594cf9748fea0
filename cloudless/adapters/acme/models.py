"""Data types for ACME accounts, orders and errors. This module does not import the `acme` library."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.network.certificates.issuance import Failure
from cloudless.core.text.control_characters import escape_controls

MESSAGE_LENGTH_MAX = 700


class AcmeFailed(Exception):
    """Raised when an attempt to obtain a certificate fails.

    The failure is stored in the host name's certificate record and is never returned as an RPC error.
    """

    def __init__(self, message: str, *, refused: bool = False, retry_after_ms: int = 0) -> None:
        message = escape_controls(" ".join(message[:MESSAGE_LENGTH_MAX].encode(errors="replace").decode().split()))
        super().__init__(message)
        self.failure = Failure(message, refused, retry_after_ms)


@dataclass(frozen=True, slots=True)
class Account:
    """The cluster's account with the ACME server at the URL `directory`.

    `roots` contains root certificates that are trusted for that server in addition to the system's.
    """

    directory: str
    key_pem: bytes = field(repr=False)
    email: str = ""
    roots: str = ""
    challenge_type: str = "http-01"


class OrderStatus(Enum):
    """The status of an ACME order.

    An order waits for validation (PENDING), for the CSR (READY), for issuance (PROCESSING) and then for the download
    (VALID). An invalid order raises AcmeFailed instead of having a status.
    """

    PENDING = "pending"
    READY = "ready"
    PROCESSING = "processing"
    VALID = "valid"


@dataclass(frozen=True, slots=True, kw_only=True)
class Order:
    """An ACME order as reported by the certificate authority.

    `token` is empty if no challenge is open. `challenge_url` is empty if validation does not need to be requested.
    `pause_s` is the delay that the CA requests before the next poll.
    """

    url: str
    status: OrderStatus
    finalize_url: str
    certificate_url: str = ""
    challenge_url: str = ""
    token: str = ""
    answer: str = ""
    pause_s: float = 0.0
