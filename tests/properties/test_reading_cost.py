"""What strangers send costs time in proportion to its size, whatever is in it and wherever it was cut off.

`tests.cpu_time` compares two sizes in one run.
"""

import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX, load_documents
from cloudless.core.manifest import parse_manifests
from cloudless.core.redaction import redact
from cloudless.errors import CloudlessError
from cloudless.rpc.json_request import load_object
from tests.cpu_time import assert_linear

SIZE = 32_768

PIECES = [
    *(
        '"',
        "'",
        "\\",
        '\\"',
        "{",
        "}",
        "[",
        "]",
        ",",
        ":",
        ": ",
        "- ",
        "? ",
        "#",
        " #",
        "&a ",
        "*a",
        "!a ",
        "|\n",
        ">\n",
    ),
    *("\n", " ", "\t", "  ", "---\n", "...\n", "%", "@", "`", "<<: ", "~", "0", "9", "1:", "1e", "0x", "_", ".", "-"),
    *("a", "a: ", '"a": ', '{"a":', '"\\u', "é", "\u2028", "token=", "://", "eyJ", "key: b\n", "-----BEGIN "),
]
TEXTS = st.lists(st.sampled_from(PIECES), min_size=1, max_size=5).map("".join)
CONFIG = json.dumps({f"key{number}": f"value {number}" for number in range(20_000)})
MANIFEST = json.dumps(
    {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "a"}, "spec": {"env": {"CONFIG": CONFIG}}}
)


def read_manifest(text: str) -> object:
    return parse_manifests(load_documents(text))


READERS: list[Callable[[str], object]] = [read_manifest, lambda text: load_object(text.encode()), redact]


def read_or_reject(read: Callable[[str], object], text: str) -> None:
    with suppress(CloudlessError):
        read(text)


def require_flat(text: Callable[[int], str]) -> None:
    for read in READERS:
        assert_linear(partial(read_or_reject, read), text, SIZE)


@settings(max_examples=150, deadline=None)
@given(TEXTS, TEXTS)
@example('{"', '\\"')
def test_any_text_costs_time_in_proportion_to_its_size(head: str, unit: str) -> None:
    require_flat(lambda size: (head + unit * size)[:size])


@pytest.mark.parametrize("begin", ["", "# read as YAML\n", "- "])
def test_a_truncated_manifest_costs_no_more(begin: str) -> None:
    require_flat(lambda size: (begin + MANIFEST)[:size])


def test_keys_chosen_to_collide_cost_no_more() -> None:
    require_flat(lambda size: "".join(f"{number * (2**61 - 1)}: 1\n" for number in range(9, size // 20)))


@pytest.mark.parametrize(
    "unit", ["x: 1\n", '{"a": 1}\n', "{a: 1, b: }\n---\n", '{"spec": {"commnd": 1, "argz": 1, "imge": 1}}\n---\n']
)
def test_the_largest_text_is_read_or_rejected_in_linear_time(unit: str) -> None:
    assert_linear(partial(read_or_reject, read_manifest), lambda size: (unit * size)[:size], TEXT_BYTES_MAX)
