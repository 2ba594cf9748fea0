"""Import aiohttp without loading the system's CA certificates. Always import aiohttp from this module.

aiohttp loads these certificates twice at import time, which adds 0.2 s to every coordinator start. They are only needed
for connections that specify no CA, and all TLS connections here specify the cluster's CA.
"""

from __future__ import annotations

import os

_CA_VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR")
_saved_variables = {name: os.environ.get(name) for name in _CA_VARIABLES}
os.environ.update(dict.fromkeys(_CA_VARIABLES, os.devnull))
try:
    import aiohttp
    from aiohttp import web
    from aiohttp.http_exceptions import HttpProcessingError
finally:
    for _name, _value in _saved_variables.items():
        if _value is None:
            del os.environ[_name]
        else:
            os.environ[_name] = _value

__all__ = ["HttpProcessingError", "aiohttp", "web"]
