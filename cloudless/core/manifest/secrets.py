"""Parse the `secrets` section of a manifest, which passes secrets to tasks as files or environment variables.
`core.secrets` checks whether the secrets exist.
"""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.manifest.files import PATH_LENGTH_MAX, is_container_path
from cloudless.core.model import SecretUse
from cloudless.core.name_patterns import SECRET_PATTERN
from cloudless.core.text.field_reader import Fields, quote

_OPTION = re.compile(r"[a-z0-9-]{1,32}\.[A-Za-z0-9_.-]{1,63}")
_OPTION_REQUIREMENT = "must have the form VOLUME.OPTION, such as data.o"
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")
_NAME_REQUIREMENT = "must be 1 to 63 letters, digits, '_', '-' or '.', such as db_password"


def read_secret_name(item: Fields, name: str) -> str:
    return _read_matching(item, name, SECRET_PATTERN, _NAME_REQUIREMENT)


def read_variable_name(item: Fields, name: str) -> str:
    return _read_matching(item, name, _VARIABLE, "must be a variable name like DB_PASSWORD")


def read_driver_option(item: Fields, name: str) -> str:
    return _read_matching(item, name, _OPTION, _OPTION_REQUIREMENT)


def complete_secret(use: SecretUse, item: Fields, earlier: list[SecretUse]) -> SecretUse:
    """Validate an entry of `secrets` and fill in its file name. File names and variable names must be unique."""
    _check_single_target(use, item)
    use = replace(use, file="" if use.env or use.driver_option or use.path else use.file or use.name)
    if use.env and any(use.env == other.env for other in earlier):
        item.problems.add(item.at("env"), f"{quote(use.env)} is already used by another secret")
    if use.file and any(use.file == other.file for other in earlier):
        item.problems.add(item.at("file"), f"{quote(use.file)} is already used by another secret")
    return use


def _check_single_target(use: SecretUse, item: Fields) -> None:
    env, file, option, container_path = use.env, use.file, use.driver_option, use.path
    if (use.mode is not None or use.uid or use.gid) and (env or option):
        problem = "this field cannot be combined with `mode`, `uid` or `gid`, which apply only to secret files"
        item.problems.add(item.at("env" if env else "driverOption"), problem)
    if container_path and (env or file or option):
        item.problems.add(
            item.at("path"),
            "this field cannot be combined with `file`, `env` or `driverOption`; to provide the secret in two "
            "ways, list it twice",
        )
    if env and file:
        item.problems.add(
            item.at("env"),
            "this field cannot be combined with `file`; to provide the secret as both a variable and a file, "
            "list it twice",
        )
    if option and (env or file):
        item.problems.add(
            item.at("driverOption"),
            "this field cannot be combined with `env` or `file`; to provide the secret in two ways, list it twice",
        )


def read_secret_path(item: Fields, name: str) -> str:
    path = item.text(name, length_max=PATH_LENGTH_MAX)
    if not is_container_path(path) and not item.problems.has(item.at(name)):
        item.problems.add(item.at(name), f'must be an absolute path like "/etc/app/key.pem", not {quote(path)}')
    return path


def _read_matching(item: Fields, name: str, pattern: re.Pattern[str], requirement: str) -> str:
    value = item.text(name, length_max=128)
    if not pattern.fullmatch(value) and not item.problems.has(item.at(name)):
        item.problems.add(item.at(name), f"{requirement}, not {quote(value)}" if value else requirement)
    return value
