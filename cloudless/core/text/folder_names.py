"""Convert between the path of a relative bind mount, such as `./db`, and the name of its folder and volume.

The name `dir-db-ac4780` consists of the kind, the path's letters and digits, and a hash of the exact path. The path
itself is not stored. It is recovered by testing the usual spellings against the hash, which works wherever the name
appears: on agents, in backups of deleted volumes, and in data from any release.
"""

from __future__ import annotations

import functools
import re
import shlex
from collections.abc import Iterator
from itertools import chain, combinations, islice, product
from posixpath import normpath

from cloudless.core.text.derived_names import compute_digest, to_hashed_name

SPELLINGS_MAX = 5_000
"""The number of spellings to test for one name. A search that fails then takes 5 to 30 ms."""
_NAME = re.compile(r"(dir|file)-(?:([a-z0-9-]+)-)?([0-9a-f]{6})")
_COMMAND_OR_NAME = re.compile(rf"`[^`]*`|cloudless .*|(?<![^\s(])(?:[a-z0-9-]+/)?{_NAME.pattern}(?=[,;:.)]?(?:\s|$))")
_VOLUME_ARGUMENTS = re.compile(r"(cloudless (?:volume|backup) [a-z]+)((?: [a-z0-9-]+/[a-z0-9.-]+)+)(?=[\s`]|$)")
_PATH_ARGUMENT = re.compile(r"(?:([a-z0-9][a-z0-9.-]*)/)??((?:\.\.?|~)(?:/.*)?)", re.DOTALL)
_STARTS = ("", "../", ".", "~/", "~/.", "../../", "_")
_SEPARATORS = ("/", "-", "_", ".", "/.", " ")
_WITHOUT_LETTERS = (".", "..", "../..", "~/.")


def build_folder_name(path: str, *, is_file: bool) -> str:
    """Return the name for a normalized path that is relative to the project directory, or starts with `~/`."""
    return to_hashed_name(f"{'file' if is_file else 'dir'}-{path}")


def list_folder_names(path: str) -> tuple[str, str]:
    """Return the names that a path such as `./db/` has as a directory and as a file."""
    normalized = "~/." if normpath(path) == "~" else normpath(path)
    return build_folder_name(normalized, is_file=False), build_folder_name(normalized, is_file=True)


def split_path_argument(text: str) -> tuple[str, str] | None:
    """Split `./db` or `wiki/./db` into a namespace, which may be "", and a path. Return None for a name."""
    if text.startswith("/"):
        return "", text
    match = _PATH_ARGUMENT.fullmatch(text)
    return (match[1] or "", match[2]) if match else None


def is_folder_name(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


@functools.lru_cache(maxsize=4_096)
def find_folder_path(name: str) -> str:
    """Return the path of a folder or its volume, such as `./db`. Return "" for other names and unusual spellings."""
    match = _NAME.fullmatch(name)
    if match is None:
        return ""
    kind, words, digest = match.groups()
    for path in islice(_list_spellings(words) if words else _WITHOUT_LETTERS, SPELLINGS_MAX):
        if compute_digest(f"{kind}-{path}") == digest:
            return normpath(path) if path in _WITHOUT_LETTERS or path.startswith(("../", "~/")) else f"./{path}"
    return ""


def describe_volume_name(name: str) -> str:
    """Return a volume's name as the user writes it: `./db` for `dir-db-ac4780`, or `wiki/./db` with a namespace."""
    namespace, separator, volume = name.rpartition("/")
    return namespace + separator + (find_folder_path(volume) or volume)


def replace_folder_names(message: str) -> str:
    """Replace the generated names in a message with their paths. The commands in the message keep working.

    A name stays if the message also has its path, because the message then relates the two.
    """
    return _VOLUME_ARGUMENTS.sub(_replace_arguments, replace_folder_mentions(message))


def replace_folder_mentions(message: str) -> str:
    """Like `replace_folder_names`, but leave the commands unchanged."""
    return _COMMAND_OR_NAME.sub(_replace_mention, message)


def _replace_mention(match: re.Match[str]) -> str:
    is_command = not match[1]
    path = "" if is_command else find_folder_path(match[0].rpartition("/")[2])
    if not path or re.search(rf"(?<![^\s(]){re.escape(path)}(?![\w/-])", match.string):
        return match[0]
    return describe_volume_name(match[0])


def _replace_arguments(match: re.Match[str]) -> str:
    arguments = shlex.join(map(describe_volume_name, match[2].split()))
    return f"{match[1]} {arguments}"


def _list_spellings(words: str) -> Iterator[str]:
    """Yield the paths that consist of the hyphenated `words`, the most common spellings first."""
    lowercase = (start + path for start in _STARTS for path in _join_words(words, _SEPARATORS))
    capitalized = (path for variant in _capitalize(words) for path in _join_words(variant, _SEPARATORS[:4]))
    return chain(islice(lowercase, SPELLINGS_MAX // 2), capitalized)


def _join_words(words: str, separators: tuple[str, ...]) -> Iterator[str]:
    template = words.replace("-", "%s")
    return (template % chosen for chosen in product(separators, repeat=words.count("-")))


def _capitalize(words: str) -> Iterator[str]:
    yield words.upper()
    yield words.title()
    letters = [index for index, character in enumerate(words) if character.isalpha()]
    for count in (1, 2, 3):
        for capitals in combinations(letters, count):
            yield "".join(letter.upper() if index in capitals else letter for index, letter in enumerate(words))
