"""Send GET requests to internet servers, with the proxy settings of the environment and the CAs of the system.

`requests` is imported on use, because it would add 3 MB to an idle agent.
"""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from requests import Response


def send_get(url: str, proxy: str, **options: Any) -> Response:
    """Return the response, whose body has not been read yet. Raises OSError or ValueError.

    `options` are those of `requests.get`.
    """
    import requests

    system_cas = ssl.get_default_verify_paths()
    with requests.Session() as session:
        session.trust_env = False  # An entry in ~/.netrc would replace the caller's credentials.
        session.proxies = {"all": proxy} if proxy else {}
        session.verify = system_cas.cafile or system_cas.capath or True
        session.headers.update({"User-Agent": "cloudless", "Accept-Encoding": "identity"})
        return session.get(url, stream=True, **options)


def find_proxy(url: str) -> str:
    """Return the proxy that HTTPS_PROXY, HTTP_PROXY and NO_PROXY select for `url`, or "" for a direct connection."""
    from requests.utils import get_environ_proxies

    return get_environ_proxies(url).get(urlsplit(url).scheme, "")


def describe_failure(error: BaseException) -> str:
    """Return the root cause of a failed request, such as "Connection refused"."""
    from requests.exceptions import InvalidSchema, InvalidURL

    if isinstance(error, InvalidSchema | InvalidURL):  # The message could contain a password.
        return "the URL of the server or of its proxy is not a valid HTTP or HTTPS URL"
    while cause := error.__cause__ or error.__context__:
        error = cause
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the server's certificate is not trusted: {error.verify_message} (check the system clock and that "
            "ca-certificates is installed)"
        )
    return getattr(error, "strerror", None) or str(error)
