"""`python -m tests.architecture.vocabulary`: fail if the manual or the source uses a nonstandard term.

`vocabulary.toml` lists the terms with their replacements, and the uses that are allowed. Identifiers are split into
words first, so `tell_result` and `AilmentKind` are checked too.
"""

from __future__ import annotations

import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
_CHECKED = (
    "*.md",
    "docs/**/*",
    "cloudless/**/*",
    "console/*",
    "console/src/**/*",
    "etcd/**/*",
    "protos/**/*",
    "examples/*",
    "compose/**/*",
    "scripts/*",
)
_SUFFIXES = {"", ".md", ".py", ".proto", ".js", ".html", ".css", ".yaml", ".yml", ".sh"}

_RULES = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
_TERMS = {re.compile(rf"\b(?:{pattern})\b"): advice for pattern, advice in _RULES["terms"].items()}
_ANY_TERM = re.compile(rf"\b(?:{'|'.join(_RULES['terms'])})\b")
_ALLOWED = re.compile("|".join(_RULES["allowed"]))


def find_terms(text: str) -> Iterator[tuple[int, str, str]]:
    """Yield the line number, the term and the suggested replacement for each nonstandard term in `text`."""
    words = re.sub(r"(?<=[a-z])(?=[A-Z])|_", " ", _ALLOWED.sub("", text)).lower()
    for match in _ANY_TERM.finditer(words):
        advice = next(advice for pattern, advice in _TERMS.items() if pattern.match(words, match.start()))
        yield words.count("\n", 0, match.start()) + 1, match[0], advice


def list_checked_files() -> list[Path]:
    paths = {path for pattern in _CHECKED for path in ROOT.glob(pattern) if "console_vendor" not in path.parts}
    return sorted(path for path in paths if path.is_file() and path.suffix in _SUFFIXES and "_pb2" not in path.name)


def main() -> int:
    problems = [
        f'{path.relative_to(ROOT)}:{line}: replace "{term}" with: {advice}'
        for path in list_checked_files()
        for line, term, advice in find_terms(f"{path.stem} {path.read_text(encoding='utf-8')}")
    ]
    if problems:
        print(
            *problems,
            "hint: if a program depends on the name, allow it in tests/architecture/vocabulary.toml",
            sep="\n",
        )
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
