"""The requests of ACME, signed and sent by the `acme` library. All of them block.

The library's own polling is not used: it sleeps, and cannot take up an order that another process began.
"""

from __future__ import annotations

import re
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from email.utils import parsedate_to_datetime
from typing import Any

import requests
from acme import challenges, errors, messages
from acme.client import ClientNetwork
from cryptography import x509
from josepy.errors import Error as JoseError
from josepy.json_util import encode_b64jose
from josepy.jwa import ES256
from josepy.jwk import JWK
from requests.adapters import HTTPAdapter

from cloudless import __version__
from cloudless.adapters.acme.values import Account, AcmeFailed, Order, OrderStatus

REQUEST_TIMEOUT_S = 35
"""Some authorities validate while they are asked to, and give up after 30 s."""
NONCE_TRIES = 10
RATE_LIMIT_PAUSE_S = 3_600
"""Where the authority does not say for how long."""
ANSWER_BYTES_MAX = 256 * 1024
URL_LENGTH_MAX = 2_048

_TOKEN = re.compile(r"[A-Za-z0-9_-]{1,256}")
_PASSING = ("badNonce", "orderNotReady", "rateLimited", "serverInternal")


class AcmeClient:
    """One conversation, a request at a time. Call its methods inside of `translating`, `sign_in` first."""

    def __init__(self, account: Account) -> None:
        self._account = account
        self._key = JWK.load(account.key_pem)
        agent = f"cloudless/{__version__}"
        self._net = ClientNetwork(self._key, alg=ES256, user_agent=agent, timeout=REQUEST_TIMEOUT_S)
        self._net.session.hooks["response"].append(self._on_response)
        self._urls: dict[str, Any] = {}
        self._status = 0
        self._retry_after_s = 0.0

    def sign_in(self) -> None:
        """Find the account of the key, or make it, which accepts the authority's terms."""
        self._net.session.mount("https://", _Trusting(self._account.roots))
        self._urls = self._net.get(self._account.directory).json()
        wanted = messages.NewRegistration.from_data(email=self._account.email or None, terms_of_service_agreed=True)
        answer = self._post(self._urls["newAccount"], wanted)
        url = answer.headers["Location"]
        self._net.account = messages.RegistrationResource(uri=url, body=messages.Registration())
        if answer.status_code == 200 and tuple(answer.json().get("contact") or ()) != wanted.contact:
            self._post(url, messages.UpdateRegistration(contact=wanted.contact))

    def place_order(self, host: str) -> Order:
        identifier = messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=host)
        answer = self._post(self._urls["newOrder"], messages.NewOrder(identifiers=[identifier]))
        return self._read_order(answer.headers["Location"][:URL_LENGTH_MAX], answer.json())

    def fetch_order(self, url: str) -> Order:
        return self._read_order(url, self._post(url).json())

    def ask_validation(self, order: Order) -> None:
        challenge = self._post(order.challenge_url, challenges.HTTP01Response(key_authorization=order.answer)).json()
        if challenge.get("error") and challenge["status"] == "pending":  # Smallstep's: it does not try again
            raise AcmeFailed(_describe(challenge["error"]), refused=True)

    def finalize(self, order: Order, request_pem: bytes) -> None:
        self._post(order.finalize_url, messages.CertificateRequest(csr=x509.load_pem_x509_csr(request_pem)))

    def fetch_chain(self, order: Order) -> bytes:
        return self._post(order.certificate_url).content

    @contextmanager
    def translating(self) -> Iterator[None]:
        """Raise AcmeFailed in place of what the libraries raise, and for answers that are not ACME's."""
        directory = self._account.directory
        try:
            yield
        except messages.Error as error:
            refused = self._status < 500 and self._status != 429 and error.code not in _PASSING
            words = _describe(error.to_json()) if error.detail else f"{directory} answers with HTTP {self._status}"
            raise AcmeFailed(words, refused=refused, retry_after_ms=self._retry_after_ms(error.code)) from error
        except (requests.exceptions.SSLError, ssl.SSLError) as error:
            cure = "for a private authority give its root: `cloudless network set --acme-roots FILE`"
            raise AcmeFailed(f"TLS with {directory} fails: {_first_cause(error)}; {cure}") from error
        except (errors.Error, JoseError, ValueError, LookupError, TypeError, AttributeError) as error:
            words = f"{directory} does not answer as an ACME authority does (HTTP {self._status})"
            gone = self._status in (404, 410)
            raise AcmeFailed(words, refused=gone, retry_after_ms=self._retry_after_ms(None)) from error
        except OSError as error:
            raise AcmeFailed(f"{directory} cannot be reached: {_first_cause(error)}") from error

    def _read_order(self, url: str, body: dict[str, Any]) -> Order:
        pause_s = self._retry_after_s  # the order's own, before its authorization is fetched
        challenge = self._find_challenge(body) if body["status"] in ("pending", "invalid") else None
        if body["status"] == "invalid":
            raise AcmeFailed(_describe(body.get("error") or {"detail": "the order is invalid"}), refused=True)
        order = Order(
            url=url,
            status=OrderStatus(body["status"]),
            finalize_url=body["finalize"],
            certificate_url=body.get("certificate", ""),
            pause_s=max(pause_s, self._retry_after_s),
        )
        if challenge is None:
            return order
        return replace(
            order,
            challenge_url=challenge["url"] if challenge["status"] == "pending" else "",
            token=challenge["token"],
            answer=f"{challenge['token']}.{encode_b64jose(self._key.thumbprint())}",
        )

    def _find_challenge(self, order: dict[str, Any]) -> dict[str, Any] | None:
        """Return the open HTTP-01 challenge of the order's one host. Raises AcmeFailed if it was not met."""
        authorization = self._post(order["authorizations"][0]).json()
        status = authorization["status"]
        if status == "valid":
            return None
        challenge: dict[str, Any] = next((one for one in authorization["challenges"] if one["type"] == "http-01"), {})
        if status != "pending" or challenge.get("status") == "invalid":
            problem = challenge.get("error") or {"detail": f"the authorization is {status}"}
            raise AcmeFailed(_describe(problem), refused=True)
        if not _TOKEN.fullmatch(challenge.get("token", "")):
            raise AcmeFailed("the authority offers no HTTP-01 challenge for this host", refused=True)
        return challenge

    def _post(self, url: str, body: Any = None) -> requests.Response:
        for _ in range(NONCE_TRIES - 1):
            try:
                return self._net.post(url, body, new_nonce_url=self._urls["newNonce"])
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return self._net.post(url, body, new_nonce_url=self._urls["newNonce"])

    def _on_response(self, response: requests.Response, **_: Any) -> None:
        """Keep what the library's errors leave out, and read no more than an authority has to say."""
        self._status = response.status_code
        self._retry_after_s = _read_retry_after_s(response.headers)
        content = bytearray()
        for piece in response.iter_content(16 * 1024):
            content += piece
            if len(content) > ANSWER_BYTES_MAX:
                response.close()
                raise ValueError("the answer is too long")
        response._content = bytes(content)

    def _retry_after_ms(self, code: str | None) -> int:
        # Let's Encrypt sheds load with 503 and rateLimited: that is an outage, and no reason to rest for an hour.
        limited = self._status == 429 or (code == "rateLimited" and self._status < 500)
        pause_s = self._retry_after_s or (RATE_LIMIT_PAUSE_S if limited else 0)
        return int((time.time() + pause_s) * 1000) if pause_s else 0


class _Trusting(HTTPAdapter):
    """Trusts `roots` beside the system's, without a file for them."""

    def __init__(self, roots: str) -> None:
        super().__init__()
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        self._context.load_default_certs()
        if roots:
            self._context.load_verify_locations(cadata=roots.encode("ascii", "ignore").decode())

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        host, pool = super().build_connection_pool_key_attributes(request, verify, cert)
        return host, {**pool, "ssl_context": self._context}


def _read_retry_after_s(headers: Mapping[str, str]) -> float:
    """A date is read by the authority's own clock, where it tells that."""
    text = headers.get("Retry-After", "")
    try:
        if text.isdecimal():
            return int(text[:9])
        now_s = parsedate_to_datetime(headers["Date"]).timestamp() if "Date" in headers else time.time()
        return max(0.0, parsedate_to_datetime(text).timestamp() - now_s)
    except (ValueError, OverflowError):
        return 0.0


def _describe(problem: dict[str, Any]) -> str:
    details = "; ".join(str(one.get("detail", "")) for one in (problem, *(problem.get("subproblems") or ())))
    code = str(problem.get("type", "")).rpartition(":")[2]
    return f"the authority says: {details}" + (f" ({code})" if code else "")


def _first_cause(error: BaseException) -> str:
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return getattr(error, "verify_message", "") or getattr(error, "strerror", "") or str(error)
