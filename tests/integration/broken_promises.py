"""Find what the latest release offers to programs and the current code lacks.

Each function yields one line for each break. Additions are not breaks.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from typing import Any

import click

DOCUMENTED_ALIASES = {"ls": ("list",), "inspect": ("get",), "rm": ("delete", "remove", "revoke"), "describe": ("get",)}
"""The commands for which each alias can be written."""
_FUNCTION = re.compile(r"(?P<owner>\w+: )?(?P<definition>(async )?(?P<name>\w+)\(.*\) -> .*)")


def breaks_of_answer(old: Any, new: Any, where: str = "") -> Iterator[str]:
    """Compare the keys and types of two JSON documents. The items of a list may be in any order."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                yield from breaks_of_answer(value, new[key], f"{where}.{key}")
            else:
                yield f"{where}.{key} is gone"
    elif isinstance(old, list) and isinstance(new, list):
        for item in old:
            candidates = (list(breaks_of_answer(item, other, f"{where}[]")) for other in new)
            yield from min(candidates, key=len, default=())
    elif old is not None and new is not None and type(old) is not type(new):
        yield f"{where} was {old!r}, is {new!r}"


def breaks_of_python_api(old: list[str], new: list[str]) -> Iterator[str]:
    """Compare two versions of `public_api.txt`. A function may gain optional keyword-only arguments."""
    functions = {(match["owner"], match["name"]): match for line in new if (match := _FUNCTION.fullmatch(line))}
    for line in sorted(set(old) - set(new)):
        before = _FUNCTION.fullmatch(line)
        after = before and functions.get((before["owner"], before["name"]))
        if not (before and after and _is_extension(before["definition"], after["definition"])):
            yield f"`{line}` has changed"


def _is_extension(old: str, new: str) -> bool:
    before, after = (_parse_function(definition) for definition in (old, new))
    known = {argument.arg for argument in before.args.kwonlyargs}
    keywords = zip(after.args.kwonlyargs, after.args.kw_defaults, strict=True)
    kept = [(argument, default) for argument, default in keywords if argument.arg in known or default is None]
    after.args.kwonlyargs = [argument for argument, _ in kept]
    after.args.kw_defaults = [default for _, default in kept]
    return ast.dump(before) == ast.dump(after)


def _parse_function(definition: str) -> Any:
    prefix = "async " if definition.startswith("async ") else ""
    return ast.parse(f"{prefix}def {definition.removeprefix(prefix)}: ...").body[0]


def breaks_of_commands(old: dict[str, Any], program: click.Group) -> Iterator[str]:
    """Look for every command of `describe_commands`, with all of its parameters."""
    for words, parameters in old.items():
        command: click.Command | None = program
        for word in words.split():
            command = command.get_command(click.Context(command), word) if isinstance(command, click.Group) else None
        if command is None:
            yield f"`cloudless {words}` is gone"
            continue
        new = describe_parameters(command)
        for name, before in parameters.items():
            if name not in new:
                yield f"`cloudless {words}` has no {name} any more"
                continue
            after = new[name]
            if lost := set(before["choices"]) - set(after["choices"]) if after["choices"] else set():
                yield f"`cloudless {words}` {name} no longer takes {', '.join(sorted(lost))}"
            if before["flag"] != after["flag"] or _takes_other_counts(before, after):
                yield f"`cloudless {words}` {name} was {before}, is {after}"
        for name, after in new.items():
            if after["required"] and not parameters.get(name, {"required": False})["required"]:
                yield f"`cloudless {words}` now needs {name}"


def _takes_other_counts(before: dict[str, Any], after: dict[str, Any]) -> bool:
    """Return whether a command line of before may be refused: what took one value may take several now."""
    several = before["nargs"] == 1 and after["nargs"] == -1
    return (before["nargs"] != after["nargs"] and not several) or (before["many"] and not after["many"])


def describe_parameters(command: click.Command) -> dict[str, Any]:
    """Return the parameters by every spelling; arguments by their place."""
    found: dict[str, Any] = {}
    place = 0
    for one in command.params:
        place += isinstance(one, click.Argument)
        names = [f"argument {place}"] if isinstance(one, click.Argument) else [*one.opts, *one.secondary_opts]
        told = {
            "required": one.required,
            "nargs": one.nargs,
            "flag": bool(getattr(one, "is_flag", False)),
            "many": bool(getattr(one, "multiple", False)),
            "choices": [str(choice) for choice in getattr(one.type, "choices", ())],
        }
        found |= dict.fromkeys(names, told)
    return found


def describe_commands(group: click.Group, words: str = "") -> dict[str, Any]:
    """Return the parameters of every listed command, also under its documented aliases."""
    found = {words: describe_parameters(group)}
    context = click.Context(group)
    for word in dict.fromkeys([*group.list_commands(context), *DOCUMENTED_ALIASES]):
        command = group.get_command(context, word)
        path = f"{words} {word}".strip()
        if isinstance(command, click.Group):
            found |= describe_commands(command, path)
        elif command is not None:
            found[path] = describe_parameters(command)
    return found


def breaks_of_shape(old: Any, new: Any, where: str = "") -> Iterator[str]:
    """Compare descriptions in which every name counts: nothing may be gone or be something else."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                yield from breaks_of_shape(value, new[key], f"{where} {key}")
            else:
                yield f"{where} {key} is gone"
    elif isinstance(old, list) and isinstance(new, list):
        if lost := [value for value in old if value not in new]:
            yield f"{where} lost {lost}"
    elif old != new:
        yield f"{where} was {old!r}, is {new!r}"
