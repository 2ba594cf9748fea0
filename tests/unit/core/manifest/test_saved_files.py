"""Files as editors, browsers and shells save them: read the same, or refused by a message that names the cause."""

from __future__ import annotations

import re

import pytest

from cloudless.adapters.yaml_documents import load_documents
from cloudless.core.manifest import parse_manifests
from cloudless.core.text.encodings import decode_text
from cloudless.core.text.environment import parse_env_file
from cloudless.errors import InvalidSpec
from tests.architecture.tree import ROOT

EXAMPLES = sorted((ROOT / "examples").glob("*.yaml"))
SETTINGS = """\
# of one agent
CLOUDLESS_NODE_ID=agent-1
CLOUDLESS_COORDINATOR_ADDR=10.0.0.1:8080,10.0.0.2:8080

CLOUDLESS_LABELS=disk=ssd,rack=3
"""
SAME = {
    "a byte order mark": lambda text: text.encode("utf-8-sig"),
    "line ends of Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "no last line end": lambda text: text.rstrip("\n").encode(),
    "blank lines around": lambda text: f"\n\n{text}\n\n".encode(),
    "comments in other scripts": lambda text: f"# Prüfung\u00a0– 検査\n{text}".encode(),
}
OF_YAML = {
    "blanks at line ends": lambda text: re.sub(r"(?<=[^|>\n])$", "  ", text, flags=re.MULTILINE).encode(),
    "a document's marks": lambda text: f"---\n{text}...\n".encode(),
}
REFUSED = {
    "not valid YAML: found character that cannot start any token (line 1": lambda text: f"```\n{text}```\n".encode(),
    "is not UTF-8 text (line 1, byte 4); save it as UTF-8": lambda text: f"# Prüfung\n{text}".encode("cp1252"),
    "is not UTF-8 text (line 1, byte 0); save it as UTF-8": lambda text: text.encode("utf-16"),
    "contains no workload": lambda text: b"",
}


def read(raw):
    try:
        text = decode_text(raw)
    except ValueError as error:
        raise InvalidSpec([], hint=str(error)) from error
    return parse_manifests(load_documents(text))


@pytest.mark.extended
@pytest.mark.parametrize("form", [*SAME, *OF_YAML])
def test_every_example_is_read_the_same(form):
    save = {**SAME, **OF_YAML}[form]
    for example in EXAMPLES:
        text = example.read_text(encoding="utf-8")
        if form in SAME or "|" not in text:  # in a block of text blanks are the author's
            assert read(save(text)) == read(text.encode()), example.name


@pytest.mark.parametrize("cause", REFUSED)
def test_what_cannot_be_read_is_refused_by_its_cause(cause):
    for example in EXAMPLES:
        with pytest.raises(InvalidSpec) as refused:
            read(REFUSED[cause](example.read_text(encoding="utf-8")))
        assert cause in str(refused.value), example.name


@pytest.mark.parametrize("indentation", ["\t", "\u00a0\u00a0"])
def test_indentation_with_other_whitespace_is_refused(indentation):
    for example in EXAMPLES:
        with pytest.raises(InvalidSpec):
            read(re.sub(r"^  ", indentation, example.read_text(encoding="utf-8"), flags=re.MULTILINE).encode())


@pytest.mark.parametrize("form", SAME)
def test_settings_are_read_the_same(form):
    assert parse_env_file(decode_text(SAME[form](SETTINGS))) == parse_env_file(SETTINGS)
