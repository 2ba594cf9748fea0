"""Variables reach the program as they were typed, and the values that 0.1 converted are detected."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from cloudless.adapters.yaml_documents import load_documents
from cloudless.core.manifest import env_order, parse_manifests, resolve_unquoted_env, to_manifest
from cloudless.core.manifest.unquoted_env_values import list_converted_variables
from cloudless.core.model import WorkloadRecord, WorkloadSpec

HEAD = "apiVersion: cloudless/v1\nkind: Workload\nmetadata: {name: a}\nspec:\n  command: [a]\n  env:\n"
TYPED = {
    "COUNTRY": ("NO", "false"),
    "UMASK": ("022", "18"),
    "VERSION": ("1.10", "1.1"),
    "PHONE": ("+491234", "491234"),
    "HEX": ("0x1F", "31"),
    "GROUPED": ("1_000", "1000"),
    "TIME": ("12:30", "12:30"),
    "PLAIN": ("4", "4"),
}
"""What is typed, and what 0.1 stored."""


def read(env: dict[str, str]) -> WorkloadSpec:
    (manifest,) = parse_manifests(load_documents(HEAD + "".join(f"    {k}: {v}\n" for k, v in env.items())))
    return manifest.spec


def record(env: dict[str, str], created_level: str) -> WorkloadRecord:
    spec = WorkloadSpec(command=("a",), env=env)
    return WorkloadRecord(namespace="default", name="a", uid="u", spec=spec, created_level=created_level)


@pytest.mark.parametrize("name", TYPED)
def test_a_value_is_what_was_typed(name: str) -> None:
    typed, converted = TYPED[name]
    spec = read({name: typed})
    assert resolve_unquoted_env(spec).env == {name: typed}
    assert type(resolve_unquoted_env(spec).env[name]) is str
    assert list_converted_variables(record({name: converted}, ""), spec) == ([name] if typed != converted else [])
    assert list_converted_variables(record({name: converted}, ""), read({name: f'"{typed}"'})) == []
    assert list_converted_variables(record({name: converted}, "0.2"), spec) == []
    assert list_converted_variables(record({name: "else"}, ""), spec) == []


def test_dates_and_long_numbers_are_texts_too() -> None:
    env = {"DAY": "2024-01-31", "ID": "1" * 70, "LIMIT": ".inf"}
    assert resolve_unquoted_env(read(env)).env == env


def test_json_says_the_same() -> None:
    (document,) = load_documents('{"env": {"A": 1.10, "B": true, "C": 7}}')
    assert document == {"env": {"A": "1.10", "B": True, "C": 7}}


def test_a_variable_without_a_value_is_rejected_with_a_hint() -> None:
    with pytest.raises(Exception, match=r'spec\.env\.A: must be a string, not null; use "" for an empty string'):
        read({"A": ""})


def test_variables_are_shown_in_the_order_of_the_manifest() -> None:
    env = {"B": "1", "A": "2", "C": "3"}
    shuffled = record({"C": "3", "A": "2", "B": "1"}, "0.2")
    assert list(to_manifest(shuffled)["spec"]["env"]) == ["A", "B", "C"]
    ordered = replace(shuffled, env_names=env_order(env))
    assert json.dumps(to_manifest(ordered)["spec"]["env"]) == json.dumps(env)
    assert env_order({"A": "1", "B": "2"}) == ()
