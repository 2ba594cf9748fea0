"""aiohttp, imported without the machine's CA certificates. Take it from here.

It reads them twice at its import, a fifth of a second of each coordinator's start, for connections that name no CA.
Nobody here makes one: whoever dials over TLS gives the cluster's own.
"""

from __future__ import annotations

import os

_NAMES = ("SSL_CERT_FILE", "SSL_CERT_DIR")
_held = {name: os.environ.get(name) for name in _NAMES}
os.environ.update(dict.fromkeys(_NAMES, os.devnull))
try:
    import aiohttp
    from aiohttp import web
    from aiohttp.http_exceptions import HttpProcessingError
finally:
    for _name, _value in _held.items():
        if _value is None:
            del os.environ[_name]
        else:
            os.environ[_name] = _value

__all__ = ["HttpProcessingError", "aiohttp", "web"]
