"""Reject the commands that work only on a Linux server. All other commands also run on macOS."""

from __future__ import annotations

import sys

from cloudless.errors import UserError

_SERVER_HINT = "run it on a Linux host; to set up servers from this machine, use `cloudless cluster create`"


def is_linux() -> bool:
    return sys.platform == "linux"


def require_linux(action: str, hint: str = _SERVER_HINT) -> None:
    if not is_linux():
        raise UserError(f"{action} requires Linux", hint=hint)
