"""Redact secrets from log lines and traces.

There are two layers of protection. `core.redaction` detects secrets by their format and by the names next to them. This
module also stores the secret values that this process received, such as a join token or a task's environment variables,
because these values may have no recognizable format.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from cloudless.core.model import TaskDesired
from cloudless.core.redaction import REDACTED, is_secret_name, redact

SECRETS_MAX = 2_000
"""The maximum number of stored secrets. The oldest are evicted first, because fewer than this are in use at any time.
"""
LENGTH_MIN = 6
"""Shorter values are not redacted, because they could match ordinary words and make the log unreadable."""

_secrets: dict[str, None] = {}
_longest_first: tuple[str, ...] = ()
"""The stored secrets, longest first, so that a secret that starts with another secret is redacted completely."""
_public_names: tuple[str, ...] = ()
"""Names that every viewer can read, oldest first. Redacting a part of such a name would reveal the secret."""


def register_secret(*values: str) -> None:
    """Register secret values so that they are redacted from all subsequent logs and traces."""
    global _longest_first
    new = [value for value in values if len(value) >= LENGTH_MIN and value not in _secrets]
    if not new:
        return
    _secrets.update(dict.fromkeys(new))
    while len(_secrets) > SECRETS_MAX:
        del _secrets[next(iter(_secrets))]
    _longest_first = tuple(sorted(_secrets, key=len, reverse=True))


def register_environment_secrets(environment: Mapping[str, str]) -> None:
    """Register the values of sensitive environment variables for redaction. A variable is sensitive if its name
    indicates a secret.
    """
    register_secret(*_secret_values(environment.items()))


def register_public_names(task: TaskDesired) -> None:
    """Exempt the names of a task and of its image from redaction."""
    global _public_names
    repository = re.sub(r"(:[\w.-]+)?(@.*)?$", "", task.spec.image)
    names = (task.namespace, task.workload, repository, *(volume.claim for volume in task.spec.volumes))
    new = [name for name in names if len(name) >= LENGTH_MIN and name not in _public_names]
    _public_names = (*_public_names, *new)[-SECRETS_MAX:]


def redact_secrets(text: str) -> str:
    """Return `text` with all secrets redacted."""
    return redact(redact_registered(text))


def redact_registered(text: str) -> str:
    """Redact the values that were passed to `register_secret` from `text`, without searching for other secrets by
    pattern.

    Use this function for text that users need to see verbatim.
    """
    for value in _longest_first:
        if value in text:
            text = _redact_value(text, value)
    return text


def _redact_value(text: str, value: str) -> str:
    """Keep the public names that contain the value, except in the position of a password, as in `user:NAME`."""
    names = sorted((name for name in _public_names if value in name), key=len, reverse=True)
    if not names:
        return text.replace(value, REDACTED)
    public = "|".join(map(re.escape, names))
    pattern = rf"(?<![A-Za-z0-9=:])({public})(?![A-Za-z0-9])|{re.escape(value)}"
    return re.sub(pattern, lambda match: match[1] or REDACTED, text)


def _secret_values(environment: Iterable[tuple[str, str]]) -> list[str]:
    return [value for name, value in environment if is_secret_name(name)]
