"""The public API of the client library changes only deliberately, is documented, and exposes no internal type."""

from __future__ import annotations

import builtins
import inspect
import re

import cloudless.client
from cloudless.client.api import async_classes
from generators.reference.python_api import EXCEPTIONS, parse_docstring
from tests.architecture.public_api import SNAPSHOT, describe_public_api

STANDARD_TYPES = {"Callable", "Mapping", "Path", "PathLike", "Self", "Sequence", "T", *dir(builtins)}


def test_the_public_api_matches_its_snapshot() -> None:
    hint = "if the change is backward compatible, run `python -m tests.architecture.public_api`"
    assert describe_public_api() == SNAPSHOT.read_text(encoding="utf-8").splitlines(), hint


def test_signatures_mention_only_public_and_standard_types() -> None:
    signatures = [re.sub(r"'[^']*'", "", line) for line in describe_public_api() if not line.startswith("errors.")]
    types = {name for line in signatures for name in re.findall(r"\b(?:[A-Z][a-z]\w*|\w+_pb2)", line)}
    assert types - STANDARD_TYPES - set(cloudless.client.__all__) == set()


def test_every_asyncio_class_is_public() -> None:
    assert {name for name in vars(async_classes) if name.startswith("Async")} <= set(cloudless.client.__all__)


def test_docstrings_name_only_existing_arguments_and_documented_exceptions() -> None:
    values = [getattr(cloudless.client, name) for name in cloudless.client.__all__]
    members = [member for value in values for name, member in vars(value).items() if not name.startswith("_")]
    for function in filter(inspect.isfunction, [*values, *members]):
        sections = parse_docstring(function)[1]
        assert set(sections.get("Args", ())) <= set(inspect.signature(function).parameters), function
        assert set(sections.get("Raises", ())) <= {error.__name__ for error in EXCEPTIONS}, function
