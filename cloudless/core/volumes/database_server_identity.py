"""Detect whether two tasks run the same database server. A sidecar that only shares the server's data does not count.

Two tasks are instances of the same server if both start an executable of that server, or if they run the same program.
Programs are the same if they have the same image repository (with any tag) and the same command (with any options).
Every other task is a sidecar.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import dropwhile, islice, takewhile

from cloudless.core.model import TaskSpec
from cloudless.core.volumes.database_detection import SERVER_EXECUTABLES

_SHELLS = frozenset({"sh", "bash", "ash", "dash", "zsh"})
_INTERPRETER = re.compile(r"(?:python|java|node|ruby|perl|php)[\d.]*")
_WRAPPERS = frozenset(
    "exec env nice ionice nohup setsid stdbuf time timeout taskset numactl sudo runuser tini dumb-init busybox "
    "if while until then else do".split()
)
_NUMBER = re.compile(r"[\d.,]+[smhd]?")
"""Matches a numeric argument of a wrapper command, such as the duration of `timeout`."""
_ENTRYPOINT = re.compile(r"entrypoint|\bentry\b")
_USER_SWITCHING_WRAPPERS = frozenset({"gosu", "su-exec", "chpst", "setuidgid", "s6-setuidgid"})
"""Wrapper commands whose first argument is a user name, which often matches the name of the server."""
_OPTIONS_WITH_VALUE = {"sudo": ("-u", "--user", "-g"), "runuser": ("-u", "--user", "-g"), "timeout": ("-s", "--signal")}
_POSTGRESQL_CONTROLS = frozenset({"pg_ctl", "pg_ctlcluster"})
_SHELL_TOKEN = re.compile(r"""(?P<word>(?:"[^"]*"|'[^']*'|\\\n|[^\s;&|()"'])+)|[;&|()\n]""")
_INFO_OPTIONS = frozenset({"--version", "-V", "--help"})
_SERVER_IMAGES = {
    "postgis": "postgres",
    "pgvector": "postgres",
    "mysql": "mysqld",
    "mariadb": "mariadbd",
    "mongo": "mongod",
    "redis": "redis-server",
    "valkey": "valkey-server",
    "influxdb": "influxd",
}
"""The executables of the database images that are not named after their executable."""


@dataclass(frozen=True, slots=True)
class Program:
    """The image and command that a task runs.

    `repository` is the image name without registry, path and tag, or "" for a process task. `command` is the command
    without options, and is empty if the task runs the image's default command. `servers` lists the database servers
    that the task starts.
    """

    repository: str
    image_digest: str
    command: tuple[str, ...]
    servers: frozenset[str]


def identify_program(spec: TaskSpec, image_command: Sequence[str] = ()) -> Program:
    """Identify the program that a task runs.

    `image_command` is the image's entrypoint followed by its default command.
    """
    argv = tuple(filter(None, (*spec.command, *spec.args)))
    is_default = not spec.command and (not argv or argv[0].startswith("-"))
    return Program(
        repository=get_image_name(spec.image),
        image_digest=spec.image_digest,
        command=() if is_default else _strip_options(argv),
        servers=find_started_servers((*image_command, *argv) if is_default else argv),
    )


def get_image_name(reference: str) -> str:
    """Return the name of an image without its registry, path and tag."""
    return reference.partition("@")[0].rpartition("/")[2].partition(":")[0]


def is_same_server(first: Program, second: Program, kind: str) -> bool:
    """Return whether the programs `first` and `second` both appear to run the database server software that `kind`
    specifies.
    """
    if kind in first.servers and kind in second.servers:
        return True
    if first.repository != second.repository and not first.image_digest == second.image_digest != "":
        return False
    if kind in first.servers | second.servers:
        # An image's default command may be a script that starts the server.
        other = second if kind in first.servers else first
        return not other.command
    return first.command == second.command


def starts_database_server(image: str, argv: Sequence[str]) -> bool:
    return bool(list_servers(image, argv))


def list_servers(image: str, argv: Sequence[str]) -> frozenset[str]:
    """Return the database servers that a command starts. Without a command, the image's name is checked."""
    if not argv or argv[0].startswith("-"):
        name = get_image_name(image)
        argv = (_SERVER_IMAGES.get(name, name),)
    return find_started_servers(argv)


def may_start_server(command: Sequence[str], args: Sequence[str], kinds: Collection[str] = SERVER_EXECUTABLES) -> bool:
    """Backup jobs and other clients use a server's image with another command."""
    is_default = not command and (not args or args[0].startswith("-"))
    started = find_started_servers((*command, *args)) | find_started_servers(tuple(args))
    return is_default or not started.isdisjoint(kinds)


def runs_script(argv: Sequence[str]) -> bool:
    """Return whether a command line includes a shell or a shell script, whose effect it does not show."""
    return any(word.rpartition("/")[2] in _SHELLS or word.endswith(".sh") for word in argv)


def find_started_servers(argv: Sequence[str]) -> frozenset[str]:
    """Return the database servers that a command line starts, directly or through a shell script."""
    executables = set(_list_executables(argv))
    return frozenset(kind for kind, names in SERVER_EXECUTABLES.items() if not executables.isdisjoint(names))


def _list_executables(argv: Sequence[str], depth: int = 3) -> Iterator[str]:
    """Yield the executables that a command line runs. Nested shell commands are inspected up to `depth` levels deep."""
    command = _strip_wrappers(argv)
    if not command:
        return
    name, *arguments = command
    if name in _SHELLS:
        for line in _split_script(" ".join(dropwhile(_is_option, arguments))) if depth else ():
            yield from _list_executables(line, depth - 1)
    elif name in _POSTGRESQL_CONTROLS and not {"start", "restart"}.isdisjoint(arguments):
        yield "postgres"
    elif _INFO_OPTIONS.isdisjoint(arguments):
        yield name


def _split_script(script: str) -> list[list[str]]:
    """Split a shell script into simple commands, and return the arguments of each command."""
    commands: list[list[str]] = [[]]
    for token in _SHELL_TOKEN.finditer(script):
        if token["word"]:
            commands[-1].append(token["word"].strip("\"'"))
        else:
            commands.append([])
    return commands


def _strip_wrappers(argv: Sequence[str]) -> tuple[str, ...]:
    """Remove wrapper commands such as `env` or `sudo` from the start of a command line. The executable's path is
    reduced to its base name.
    """
    remaining, wrapper = iter(argv), ""
    for word in remaining:
        name = word.rpartition("/")[2]
        if name in _USER_SWITCHING_WRAPPERS:
            next(dropwhile(_is_option, remaining), "")
        elif name == "su":  # The user name may come before or after the script.
            return ("sh", *islice(dropwhile(lambda argument: argument != "-c", remaining), 2))
        elif name in _WRAPPERS:
            wrapper = name
        elif word in _OPTIONS_WITH_VALUE.get(wrapper, ()):
            next(remaining, "")
        elif not (_ENTRYPOINT.search(name) or _is_wrapper_argument(word)):
            return (name, *remaining)
    return ()


def _is_wrapper_argument(word: str) -> bool:
    return _is_option(word) or "=" in word or _NUMBER.fullmatch(word) is not None


def _strip_options(argv: Sequence[str]) -> tuple[str, ...]:
    """Return the executable and subcommands of a command line, without options.

    The arguments of a shell or interpreter are kept, because they identify the program.
    """
    name, *arguments = _strip_wrappers(argv) or tuple(argv[:1]) or ("",)
    if name in _SHELLS:
        return (name, *arguments)
    if _INTERPRETER.fullmatch(name):
        arguments = list(dropwhile(_is_option, arguments))
    return (name, *takewhile(lambda word: not _is_option(word), arguments))


def _is_option(word: str) -> bool:
    return word.startswith("-")
