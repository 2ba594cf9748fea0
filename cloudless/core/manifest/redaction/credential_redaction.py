"""Redact credentials in manifests and configuration files. Users with the viewer role see the redacted versions.

These rules extend `core.redaction`. They redact more than would be acceptable in a log, because a manifest consists of
settings. A value is redacted if its name suggests a credential. An annotation or header is also redacted if its value
looks random.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from cloudless.core.redaction import REDACTED, redact, redact_arguments, redact_mapping

_CREDENTIAL_WORDS = frozenset(
    "key keys apikey pass pw pwd psw pin psk salt salts pepper hmac auth creds webhook webhooks hook sas sig signature "
    "seed mnemonic totp otp pat sk jwt license licence htpasswd".split()
)
_HARMLESS_ENDINGS = frozenset(
    "file path dir ttl count id ids max min seconds bytes ms size length name type mode method provider backend prefix "
    "enabled port host user username timeout algorithm".split()
)
_PUBLIC_WORDS = frozenset({"public", "publishable"})
_IDENTIFIER_ENDINGS = frozenset(
    "id uuid sha commit revision version digest image tag host hostname name service".split()
)
_SWITCHES = frozenset("true false yes no on off none null 0 1".split())
_NAME_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_PATH = re.compile(r"\.{0,2}(?:/[a-z0-9_.-]++)++")

_RUN = re.compile(r"[A-Za-z0-9]{12,}+")
_UUID = re.compile(r"(?i)\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b")
_TRANSITION = re.compile(r"[A-Za-z](?=\d)|\d(?=[A-Za-z])|[a-z](?=[A-Z])")
_CHARACTERS_PER_TRANSITION = 5
"""A random string alternates between letters, digits and cases more often than words do."""

_SETTING = re.compile(r"""(?<![\w.-])(?P<name>[\w.-]++)["']?[ \t]*+[=:][ \t]*+(?!//)""")
_SETTING_VALUE = re.compile(r""""[^"\n]*+"|'[^'\n]*+'|[^\s"'&;]++""")
# user:password@host without a scheme
_LOGIN = re.compile(
    r"""(?P<head>(?<![^\s="',])(?!mailto:)[\w.+-]++:)(?!//)(?:(?![=,][\w.+-]++:)[^\s"'])+(?=@(?!sha256:)[\w(/\[])"""
)
_USER_OPTION = re.compile(r"""(?P<head>(?<!\S)(?:-u|--user)[ =]["']?[^\s:"']++:)(?!\d++(?!\S))[^\s"']++""")
"""Matches `curl -u user:password`, but not `--user 1000:1000`."""


def redact_setting(name: str, value: str) -> str:
    """Return the value of an annotation or header with credentials redacted."""
    if _is_credential(name, value):
        return REDACTED
    redacted = _redact_settings(redact_mapping({name: value})[name])
    is_identifier = not _IDENTIFIER_ENDINGS.isdisjoint(_split_name(name)[-1:])
    return REDACTED if not is_identifier and _looks_random(redacted) else redacted


def redact_command(arguments: Sequence[str]) -> tuple[str, ...]:
    """Return the arguments of a command with credentials redacted.

    The content of a file can be passed as a single argument.
    """
    redacted = []
    for option, argument in zip(("", *arguments), redact_arguments(arguments), strict=False):
        if (
            option.startswith("--")
            and "=" not in option
            and not argument.startswith("-")
            and _is_credential(option, argument)
        ):
            redacted.append(REDACTED)
        elif option in ("-u", "--user"):
            redacted.append(_redact_settings(f"-u {argument}").removeprefix("-u "))
        else:
            redacted.append(_redact_settings(argument))
    return tuple(redacted)


def redact_file(content: bytes) -> bytes:
    """Return the content of a configuration file with credentials redacted. Invalid UTF-8 bytes are preserved."""
    return _redact_settings(redact(content.decode(errors="surrogateescape"))).encode(errors="surrogateescape")


def _redact_settings(text: str) -> str:
    text = _USER_OPTION.sub(rf"\g<head>{REDACTED}", text)
    if "@" in text:
        text = _LOGIN.sub(rf"\g<head>{REDACTED}", text)
    parts, end = [], 0
    for setting in _SETTING.finditer(text):
        if setting.start() >= end and _is_credential_name(setting["name"]):
            value = _SETTING_VALUE.match(text, setting.end())
            if value is not None and not value[0].startswith(REDACTED):
                is_hidden = _is_credential(setting["name"], value[0].strip("\"'"))
                parts.append(text[end : setting.end()] + (REDACTED if is_hidden else value[0]))
                end = value.end()
    return "".join((*parts, text[end:]))


def _is_credential(name: str, value: str) -> bool:
    is_plain = not value or value.lower() in _SWITCHES or _PATH.fullmatch(value) is not None
    return not is_plain and _is_credential_name(name)


def _is_credential_name(name: str) -> bool:
    words = _split_name(name)
    if words[-2:] == ["secret", "id"]:  # the password of a Vault AppRole
        return True
    if not words or words[-1] in _HARMLESS_ENDINGS or not _PUBLIC_WORDS.isdisjoint(words):
        return False
    return any(word in _CREDENTIAL_WORDS or word.endswith(("key", "pass", "pwd")) for word in words)


def _split_name(name: str) -> list[str]:
    return [word.lower() for word in _NAME_WORD.findall(name)]


def _looks_random(value: str) -> bool:
    runs = _RUN.findall(value)
    is_mixed = any(len(_TRANSITION.findall(run)) * _CHARACTERS_PER_TRANSITION >= len(run) for run in runs)
    return is_mixed or _UUID.search(value) is not None
