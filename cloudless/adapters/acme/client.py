"""A synchronous ACME client that is built on the `acme` library.

The library's polling is not used, because it sleeps and cannot resume an order that another process created.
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
from cloudless.adapters.acme.models import Account, AcmeFailed, Order, OrderStatus

REQUEST_TIMEOUT_S = 35
"""The request timeout. Some CAs validate a challenge during the request and time out after 30 s."""
NONCE_ATTEMPTS = 10
REPLICA_DELAYS_S = (0.5, 1.0, 2.0, 4.0, 8.0)
"""The delays between requests for an object that the CA does not find. Let's Encrypt reads from lagging replicas."""
RATE_LIMIT_BACKOFF_S = 3_600
"""The backoff after a rate limit error if the CA does not send a Retry-After header."""
RESPONSE_BYTES_MAX = 256 * 1024
URL_LENGTH_MAX = 2_048

_TOKEN = re.compile(r"[A-Za-z0-9_-]{1,256}")
_TRANSIENT_ERRORS = ("badNonce", "orderNotReady", "rateLimited", "serverInternal")


class AcmeClient:
    """A blocking ACME client that sends one request at a time.

    Call `sign_in` first, and call all methods inside the `translate_errors` context manager.
    """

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
        """Look up the ACME account that belongs to the account key, or register a new account. Registration accepts the
        CA's terms of service.
        """
        self._net.session.mount("https://", _CustomRootsAdapter(self._account.roots))
        self._urls = self._net.get(self._account.directory).json()
        registration = messages.NewRegistration.from_data(
            email=self._account.email or None, terms_of_service_agreed=True
        )
        response = self._post(self._urls["newAccount"], registration)
        url = response.headers["Location"]
        self._net.account = messages.RegistrationResource(uri=url, body=messages.Registration())
        if response.status_code == 200 and tuple(response.json().get("contact") or ()) != registration.contact:
            self._post(url, messages.UpdateRegistration(contact=registration.contact))

    def place_order(self, host: str) -> Order:
        identifier = messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=host)
        response = self._post(self._urls["newOrder"], messages.NewOrder(identifiers=[identifier]))
        return self._read_order(response.headers["Location"][:URL_LENGTH_MAX], response.json())

    def fetch_order(self, url: str) -> Order:
        return self._read_order(url, self._post(url).json())

    def request_validation(self, order: Order) -> None:
        challenge = self._post(order.challenge_url, challenges.HTTP01Response(key_authorization=order.answer)).json()
        # Smallstep leaves the challenge pending but does not retry it
        if challenge.get("error") and challenge["status"] == "pending":
            raise AcmeFailed(_describe(challenge["error"]), refused=True)

    def finalize(self, order: Order, request_pem: bytes) -> None:
        self._post(order.finalize_url, messages.CertificateRequest(csr=x509.load_pem_x509_csr(request_pem)))

    def fetch_chain(self, order: Order) -> bytes:
        return self._post(order.certificate_url).content

    @contextmanager
    def translate_errors(self) -> Iterator[None]:
        """Convert library exceptions and invalid ACME responses to AcmeFailed."""
        directory = self._account.directory
        try:
            yield
        except messages.Error as error:
            refused = self._status < 500 and self._status != 429 and error.code not in _TRANSIENT_ERRORS
            message = _describe(error.to_json()) if error.detail else f"{directory} responded with HTTP {self._status}"
            raise AcmeFailed(message, refused=refused, retry_after_ms=self._retry_after_ms(error.code)) from error
        except (requests.exceptions.SSLError, ssl.SSLError) as error:
            hint = "if you use a private CA, add its root certificate with `cloudless network set --acme-roots FILE`"
            raise AcmeFailed(
                f"cannot connect to the ACME server {directory} over TLS: {_root_cause(error)}; {hint}"
            ) from error
        except (errors.Error, JoseError, ValueError, LookupError, TypeError, AttributeError) as error:
            message = f"the ACME server {directory} did not return a valid ACME response (HTTP {self._status})"
            gone = self._status in (404, 410)
            raise AcmeFailed(message, refused=gone, retry_after_ms=self._retry_after_ms(None)) from error
        except OSError as error:
            raise AcmeFailed(f"{directory} cannot be reached: {_root_cause(error)}") from error

    def _read_order(self, url: str, body: dict[str, Any]) -> Order:
        retry_after_s = self._retry_after_s  # save the order's Retry-After value before fetching the authorization
        challenge = self._find_challenge(body) if body["status"] in ("pending", "invalid") else None
        if body["status"] == "invalid":
            raise AcmeFailed(_describe(body.get("error") or {"detail": "the order is invalid"}), refused=True)
        order = Order(
            url=url,
            status=OrderStatus(body["status"]),
            finalize_url=body["finalize"],
            certificate_url=body.get("certificate", ""),
            pause_s=max(retry_after_s, self._retry_after_s),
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
        """Return the selected challenge of an ACME order. Return None if the order's host name is already authorized.

        Raises AcmeFailed if validation has failed.
        """
        authorization = self._post(order["authorizations"][0]).json()
        status = authorization["status"]
        if status == "valid":
            return None
        challenge: dict[str, Any] = next(
            (
                candidate
                for candidate in authorization["challenges"]
                if candidate["type"] == self._account.challenge_type
            ),
            {},
        )
        if status != "pending" or challenge.get("status") == "invalid":
            problem = challenge.get("error") or {"detail": f"the authorization is {status}"}
            raise AcmeFailed(_describe(problem), refused=True)
        if not _TOKEN.fullmatch(challenge.get("token", "")):
            raise AcmeFailed(
                f"the certificate authority offers no {self._account.challenge_type.upper()} challenge for this host",
                refused=True,
            )
        return challenge

    def _post(self, url: str, body: Any = None) -> requests.Response:
        """Send a request. A missing object is not a refusal, because the order may already have a certificate."""
        for delay_s in (0.0, *REPLICA_DELAYS_S):
            time.sleep(delay_s)
            try:
                return self._post_with_valid_nonce(url, body)
            except errors.Error as error:
                if not self._is_object_missing(url, error):
                    raise
                reason = _describe(error.to_json()) if isinstance(error, messages.Error) else "HTTP 404"
        raise AcmeFailed(f"the ACME server {self._account.directory} cannot find the account or the order: {reason}")

    def _is_object_missing(self, url: str, error: errors.Error) -> bool:
        if isinstance(error, messages.Error) and error.code == "accountDoesNotExist":
            return True
        return self._status == 404 and url not in self._urls.values()

    def _post_with_valid_nonce(self, url: str, body: Any) -> requests.Response:
        for _ in range(NONCE_ATTEMPTS - 1):
            try:
                return self._net.post(url, body, new_nonce_url=self._urls["newNonce"])
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return self._net.post(url, body, new_nonce_url=self._urls["newNonce"])

    def _on_response(self, response: requests.Response, **_: Any) -> None:
        """Record the status code and Retry-After header of an ACME response. Also limit the size of the response body.

        The library's exceptions do not include the status code or the header.
        """
        self._status = response.status_code
        self._retry_after_s = _read_retry_after_s(response.headers)
        content = bytearray()
        for chunk in response.iter_content(16 * 1024):
            content += chunk
            if len(content) > RESPONSE_BYTES_MAX:
                response.close()
                raise ValueError("the response is too large")
        response._content = bytes(content)

    def _retry_after_ms(self, code: str | None) -> int:
        # Let's Encrypt sheds load with 503 and rateLimited. That is an outage and does not justify a one-hour backoff.
        limited = self._status == 429 or (code == "rateLimited" and self._status < 500)
        delay_s = self._retry_after_s or (RATE_LIMIT_BACKOFF_S if limited else 0)
        return int((time.time() + delay_s) * 1000) if delay_s else 0


class _CustomRootsAdapter(HTTPAdapter):
    """An HTTP adapter that trusts the certificates in the string `roots` in addition to the system's CAs."""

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
    """Return the delay in seconds from a Retry-After header, or 0 if the header is missing or invalid.

    An HTTP date is interpreted relative to the response's Date header, if present.
    """
    text = headers.get("Retry-After", "")
    try:
        if text.isdecimal():
            return int(text[:9])
        now_s = parsedate_to_datetime(headers["Date"]).timestamp() if "Date" in headers else time.time()
        return max(0.0, parsedate_to_datetime(text).timestamp() - now_s)
    except (ValueError, OverflowError):
        return 0.0


def _describe(problem: dict[str, Any]) -> str:
    details = "; ".join(str(item.get("detail", "")) for item in (problem, *(problem.get("subproblems") or ())))
    code = str(problem.get("type", "")).rpartition(":")[2]
    return f"the certificate authority reported: {details}" + (f" ({code})" if code else "")


def _root_cause(error: BaseException) -> str:
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return getattr(error, "verify_message", "") or getattr(error, "strerror", "") or str(error)
