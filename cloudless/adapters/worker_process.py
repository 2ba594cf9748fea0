"""Start a Python subprocess that calls an external service, without the coordinator's settings in its environment."""

from __future__ import annotations

import asyncio
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from pathlib import Path

from cloudless import __file__ as package_file
from cloudless.errors import Unavailable

_INHERITED_VARIABLES = frozenset(
    "HTTP_PROXY HTTPS_PROXY NO_PROXY SSL_CERT_FILE SSL_CERT_DIR REQUESTS_CA_BUNDLE LD_LIBRARY_PATH".split()
)


async def start_worker(module: str, purpose: str) -> asyncio.subprocess.Process:
    """Run the function `main` of a module, with pipes for its input and output. Raises Unavailable."""
    paths = [*filter(os.path.isabs, sys.path), str(Path(package_file).parents[1])]
    inherited = {name: value for name, value in os.environ.items() if name.upper() in _INHERITED_VARIABLES}
    try:
        return await asyncio.create_subprocess_exec(
            sys.executable,
            *("-I", "-S", "-c", f"import sys; sys.path += {paths!r}; from {module} import main; main()"),
            stdin=PIPE,
            stdout=PIPE,
            stderr=DEVNULL,
            cwd="/",
            start_new_session=True,  # do not share the coordinator's Ctrl-C or its raised priority
            env={"PATH": os.defpath, "LC_ALL": "C.UTF-8", **inherited},
        )
    except OSError as error:
        raise Unavailable(f"cannot start the {purpose} process: {error}") from error
