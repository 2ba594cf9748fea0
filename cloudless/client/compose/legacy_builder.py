"""Adapt a build to Docker's legacy builder, which Docker 23 and later use if the buildx plugin is missing.

The legacy builder rejects most features of BuildKit. It ignores a few of them instead, and then produces a wrong image.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from cloudless.errors import UserError

INSTALL_BUILDX = (
    "install Docker's buildx plugin: the package is `docker-buildx`, or `docker-buildx-plugin` in Docker's own "
    "repositories"
)
_BUILDKIT_OPTIONS = {
    "--allow": "`entitlements`",
    "--build-context": "`additional_contexts`",
    "--builder": "--builder",
    "--secret": "`secrets`",
    "--ssh": "`ssh`",
}
_HEREDOC = re.compile(r"""^[ \t]*(?:RUN|COPY|ADD)\b(?:.*\\\r?\n)*.*\s\d*<<-?["']?[a-z_]""", re.I | re.MULTILINE)


def adapt_arguments(service: str, arguments: Sequence[str], inline_dockerfile: str) -> list[str]:
    """Return the arguments without cache sources that are not images. Raises UserError if the build needs BuildKit."""
    if features := list(dict.fromkeys(_list_buildkit_features(arguments, inline_dockerfile))):
        raise UserError(
            f"cannot build {service} without BuildKit, because the build uses {' and '.join(features)}",
            hint=INSTALL_BUILDX,
        )
    return [argument for argument in arguments if not re.match("--cache-from=.*=", argument)]


def _list_buildkit_features(arguments: Sequence[str], inline_dockerfile: str) -> Iterator[str]:
    options = (argument.partition("=")[0] for argument in arguments)
    yield from (_BUILDKIT_OPTIONS[option] for option in options if option in _BUILDKIT_OPTIONS)
    dockerfile = inline_dockerfile
    if not dockerfile and "--file" in arguments:
        path = Path(arguments[arguments.index("--file") + 1])
        with suppress(OSError):
            dockerfile = path.read_text(encoding="utf-8", errors="replace")
            if Path(f"{path}.dockerignore").exists():  # The image would contain the files that it excludes.
                yield f"{path.name}.dockerignore"
    if _HEREDOC.search(dockerfile):  # The command would get no input, and still succeed.
        yield "a here-document"
