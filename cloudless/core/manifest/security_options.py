"""Read what Docker calls `--security-opt`. Each gets one spelling, by which privileges are told."""

from __future__ import annotations

import re

from cloudless.core.text.fields import Fields, quote, read_text

OPTIONS_MAX = 16
_WRITTEN = re.compile(r"([a-z-]+)[=:](.*)")
_OPTION = re.compile(
    r"no-new-privileges(=false)?|(seccomp|systempaths)=unconfined|apparmor=[A-Za-z0-9_./-]+"
    r"|label=(disable|(user|role|type|level|filetype):[A-Za-z0-9_.:,-]+)"
)
_OPTION_WORDS = "no-new-privileges, apparmor=PROFILE, label=…, seccomp=unconfined or systempaths=unconfined"
_NO_PROFILE = (
    "names a seccomp profile, which nodes are not sent: leave it out for Docker's own, or write seccomp=unconfined"
)


def read_security_options(fields: Fields) -> tuple[str, ...]:
    """Return the options as NAME=VALUE, which may be written NAME:VALUE; `no-new-privileges` needs no value."""
    found: list[str] = []
    for path, item in fields.items("options", count_max=OPTIONS_MAX):
        written = read_text(item, path, fields.problems, length_max=256)
        parts = _WRITTEN.fullmatch(written)
        option = f"{parts[1]}={parts[2]}" if parts else written
        option = "no-new-privileges" if option == "no-new-privileges=true" else option
        if _OPTION.fullmatch(option):
            found.append(option)
        elif option.startswith("seccomp="):
            fields.problems.add(path, f"{quote(written)} {_NO_PROFILE}")
        elif not fields.problems.has(path):
            fields.problems.add(path, f"must be {_OPTION_WORDS}, not {quote(written)}")
    return tuple(dict.fromkeys(found))
