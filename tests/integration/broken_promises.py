"""What of an earlier release's words is missing from a later one's: in answers, commands, messages and documents.

Each function returns a line for every break, and nothing for what is new.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from typing import Any

import click
import yaml

PASSING = re.compile(
    r"id|uid|.*Uid|.*Id|.*AtMs|.*SinceMs|.*UntilMs|.*AfterMs|revision|.*Revision|host|port|ports|order|pid|usage|term|sequence|"
    r"message|problems|reason|atMs|inUse|coordinators|sinceMs|.*Urls|clusterKeys|enrolledBy|lastHeardS|tasksLive|reserved|free|.*[sS]taleness.*|.*AgeS|.*InS|.*Pem|.*pin|.*Hash.*|.*Address.*|traceparent|address.*|digest|.*Bytes|.*Mb|zone|incarnation|"
    r"version|.*Version|featureLevel|capabilities|entries|cloudless\.io/arch"
)
"""Fields that differ between clusters, machines, tasks and moments, and words for people: only their type must stay."""
NEW_DEFAULTS = {"spreadTopology": ("NONE", "NODE"), "pack": (50, 0), "balance": (0, 50)}
"""The old and the new default. Existing workloads (`core.manifest.defaults`) and clusters keep the old one."""
REWORDED = {
    "1 task has no node": "1 task cannot be placed",
    "compact the history (ordered)": "compact the history (requested manually)",
    "every coordinator runs that version already": "all coordinators already run the target version",
    "goes on (generation": "resumed (generation",
}
"""Text for humans in the recorded answers, and its current wording. The old CLI still prints its own old text."""
_NAMED_BY_USERS = {"env", "labels", "annotations", "nodeSelector", "ports"}
_ID = re.compile(r"(?<=-)[a-z2-7]{8}\b")


def breaks_of_answer(old: Any, new: Any, where: str = "", *, passing: bool = False) -> Iterator[str]:
    """Compare JSON: what the old answer showed must be in the new one, of that type and, unless `passing`, value."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if passing and key in _NAMED_BY_USERS & new.keys():
                continue  # of another task perhaps
            if key in new:
                passes = passing or _passes(key, value)
                yield from breaks_of_answer(value, new[key], f"{where}.{key}", passing=passes)
            else:
                yield f"{where}.{key} is gone"
    elif isinstance(old, list) and isinstance(new, list):
        if len(old) != len(new) and not passing:
            yield f"{where} had {len(old)} entries, has {len(new)}"
        left = list(new)
        for number, value in enumerate(old[: len(new)]):  # tasks are told by their ids, which are random
            best, fewest = 0, None
            for at, other in enumerate(left):
                found = list(breaks_of_answer(value, other, f"{where}[{number}]", passing=passing))
                if fewest is None or len(found) < len(fewest):
                    best, fewest = at, found
                if not found:
                    break
            yield from fewest or ()
            del left[best]
    elif passing and (old is None or new is None):
        return  # an optional field of another task
    elif NEW_DEFAULTS.get(where.rpartition(".")[2]) == (old, new) or (isinstance(old, str) and _reword(old) == new):
        return
    elif type(old) is not type(new) or not (passing or _meaning(old) == _meaning(new)):
        yield f"{where} was {old!r}, is {new!r}"


def essence_of_answer(old: Any, *, passing: bool = False) -> Any:
    """Return what `breaks_of_answer` looks at of an old answer: the same breaks are found by it, and it is small."""
    if isinstance(old, dict):
        ignored = _NAMED_BY_USERS if passing else set()
        return {
            key: None if key in ignored else essence_of_answer(value, passing=passing or _passes(key, value))
            for key, value in old.items()
        }
    if isinstance(old, list):
        found = [essence_of_answer(value, passing=passing) for value in old]
        return [value for at, value in enumerate(found) if value not in found[:at]] if passing else found
    if passing:
        return type(old)() if old is not None else None
    meaning = _meaning(old)
    if isinstance(meaning, dict):
        return "\n".join(f"{key}: {json.dumps(meaning[key], sort_keys=True)}" for key in sorted(meaning))
    return meaning


def _reword(text: str) -> str:
    for old, new in REWORDED.items():
        text = text.replace(old, new)
    return text


def _passes(key: str, value: Any) -> bool:
    """Say whether only the type of a field counts."""
    return PASSING.fullmatch(key) is not None and not _has_objects(value)


def _has_objects(value: Any) -> bool:
    return isinstance(value, list) and any(isinstance(one, dict) for one in value)


def _meaning(value: Any) -> Any:
    """Return a value without random ids; of a manifest what it says, since its maps are told in any order."""
    if isinstance(value, str) and value.startswith("apiVersion:"):
        manifest = yaml.safe_load(value)
        placement = manifest["spec"].get("placement", {})
        placement["spreadTopology"] = placement.get("spreadTopology", "none").replace("node", "none")  # NEW_DEFAULTS
        return manifest
    return _ID.sub("", value) if isinstance(value, str) else value


def breaks_of_commands(old: dict[str, Any], program: click.Group) -> Iterator[str]:
    """Look for every command of `describe_commands`, by every word for it, with all of its parameters."""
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
    """Return the parameters of every command there is, by every word that people may type for it."""
    found = {words: describe_parameters(group)}
    context = click.Context(group)
    shared_aliases = getattr(sys.modules.get("cloudless.cli.lazy_commands"), "ALIASES", ())  # Since 0.12.
    for word in dict.fromkeys([*group.list_commands(context), *getattr(group, "_aliases", ()), *shared_aliases]):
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
