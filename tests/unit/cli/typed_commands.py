"""Extract the commands from documentation pages and compare them with the commands of the CLI."""

from __future__ import annotations

import re
import shlex

import click

from cloudless.cli.main import cli

_BLOCK = re.compile(r"```sh\n(.*?)```", re.DOTALL)
_INNER = re.compile(r"\$\([^()]*\)")
# At the beginning, after a pipe or within `$(…)`, with variables before it; up to a comment, a pipe or a redirection.
_TYPED = re.compile(r"(?:^|\|\s|\$\()\s*(?:[A-Z_]+=\S+\s+)*(cloudless\s[^#>;&()]*?)(?=$|\s[|<]|[#>;&)])", re.MULTILINE)


def commands_in_blocks(text: str) -> set[str]:
    """Return what is to be typed in `sh` blocks and indented lines: complete commands."""
    blocks = [*_BLOCK.findall(text), *re.findall(r"^    (cloudless .*)$", _BLOCK.sub("", text), re.MULTILINE)]
    lines = "\n".join(blocks).replace("\\\n", " ")
    inner = [found.strip() for found in _TYPED.findall(lines)]
    return {*inner, *(found.strip() for found in _TYPED.findall(_INNER.sub("X", lines)))}


def commands_in_prose(text: str) -> set[str]:
    """Return each `cloudless …` within a sentence, broken lines joined; arguments may be missing there."""
    return {" ".join(found.split()) for found in re.findall(r"`(cloudless [^`]+)`", _BLOCK.sub("", text))}


def find_command(words: list[str]) -> tuple[click.Command, list[str]]:
    """Return the command that `words` name, and what is left for it. Fails if there is none.

    Options of the program itself take a value each.
    """
    found: click.Command = cli
    rest = words[1:]
    while isinstance(found, click.Group) and rest and rest[0] != "…":
        if found.name == "console" and rest[0].startswith("-"):  # this group also runs without a subcommand
            break
        word = rest.pop(0)
        if word in ("--help", "--help-all", "--version"):
            return found, []
        if word.startswith("-"):
            rest.pop(0)
            continue
        following = found.get_command(click.Context(found), word)
        assert following is not None, f"there is no {word}"
        found = following
    return found, rest


def check_options(command: str) -> click.Command:
    """Return the command that `command` names. Fails if there is none, or it has no such option."""
    words = command.partition(" -- ")[0].replace(" -it ", " -i -t ").split()
    found, _ = find_command(words)
    options = {word.strip("[]") for word in words if re.match(r"\[?-", word) and word != "-"}
    shared = [option for option in cli.params if not option.hidden]  # the hidden options apply only to Compose
    known = {name for one in (*found.params, *shared) for name in (*one.opts, *one.secondary_opts)}
    assert options <= known | {"--help", "--help-all"}, f"there is no {', '.join(sorted(options - known))}"
    return found


def check_complete(command: str) -> None:
    """Fail unless the CLI accepts `command` as written; `a|b` means either value, and `[…]` is optional."""
    for one in spell_out(command):
        found, rest = find_command(shlex.split(one))
        assert not isinstance(found, click.Group) or found.name == "console", "half a command"
        try:
            found.make_context(found.name, rest)
        except click.exceptions.Exit:
            pass  # --help
        except click.UsageError as error:
            if "does not exist" not in error.message:  # a path of the reader's machine
                raise AssertionError(f"{one}: {error.format_message()}") from error


def spell_out(command: str) -> list[str]:
    """Expand a printed command into the commands that it represents, including the optional parts."""
    command = re.sub(r"[\[\]]", "", command)
    found = re.search(r"\S+\|\S+", command)
    return [command.replace(found[0], word) for word in found[0].split("|")] if found else [command]
