"""The published JSON Schema accepts what the parser accepts, and rejects unknown fields and wrong types."""

import json

import pytest
from click.testing import CliRunner
from jsonschema import Draft7Validator

from cloudless.cli.main import cli
from cloudless.client.operations.manifests.schema import build_manifest_schema
from cloudless.core.manifest import parse_manifest, to_manifest
from cloudless.core.model import WorkloadRecord
from cloudless.errors import InvalidSpec
from tests.architecture.tree import ROOT
from tests.unit.core.manifest.generated_cases import (
    VALUES,
    change,
    generate_cases,
    list_base_documents,
    list_examples,
    list_locations,
)
from tests.unit.core.manifest.samples import SAMPLES

VALIDATOR = Draft7Validator(build_manifest_schema())
TOLERATED_BY_THE_PARSER = {
    ("$.spec.ingress[0].maxBodySize", "False is not of type 'string', 'number', 'null'"),
    ("$.spec.dns.search[0]", "None is not of type 'string'"),
}
"""Wrong types that the parser accepts for compatibility, and that an editor should still mark."""


def list_errors(documents):
    return [(error.json_path, error.message) for document in documents for error in VALIDATOR.iter_errors(document)]


def is_parsed(document):
    try:
        parse_manifest(document)
    except InvalidSpec:
        return False
    return True


def get_value(document, location):
    return get_value(document[location[0]], location[1:]) if location else document


def test_the_published_schema_is_valid_and_is_what_the_cli_prints():
    published = (ROOT / "docs" / "reference" / "manifest.schema.json").read_text(encoding="utf-8")
    assert CliRunner().invoke(cli, ["workload", "schema"]).stdout == published, "run scripts/proto"
    Draft7Validator.check_schema(json.loads(published))


def test_every_example_and_sample_is_accepted():
    samples = [to_manifest(WorkloadRecord(namespace="n", name="w", uid="u", spec=spec)) for spec in SAMPLES]
    assert list_examples()
    assert list_errors([*list_examples(), *samples, *list_base_documents()]) == []


@pytest.mark.extended
@pytest.mark.parametrize("values_per_field", [1, pytest.param(len(VALUES), marks=pytest.mark.slow)])
def test_whatever_the_parser_accepts_is_accepted(values_per_field):
    errors = list_errors(filter(is_parsed, generate_cases(values_per_field, combinations=0)))
    assert set(errors) - TOLERATED_BY_THE_PARSER == set()


def test_an_unknown_field_is_rejected_in_every_mapping():
    documents = [
        change(document, (*location, "unknown"), "x")
        for document in list_base_documents()
        for location in ((), *list_locations(document))
        if isinstance(get_value(document, location), dict)
    ]
    unparsed = [document for document in documents if not is_parsed(document)]
    # The schema does not check the keys and the strings of these mappings.
    accepted = {next(iter(_list_parents(document))) for document in unparsed if VALIDATOR.is_valid(document)}
    assert len(unparsed) > 100
    assert accepted == {"extraHosts", "sysctls", "tmpfs", "driverOptions"}


def _list_parents(document):
    return (location[-2] for location in list_locations(document) if location[-1] == "unknown")


def test_a_wrong_type_is_rejected_for_every_field():
    for document in list_base_documents():
        for location in list_locations(document["spec"], ("spec",)):
            value = get_value(document, location)
            wrong = {"x": []} if isinstance(value, list) else [[]]
            assert not VALIDATOR.is_valid(change(document, location, wrong)), location


@pytest.mark.parametrize(
    "fields",
    [
        {"tty": "true"},
        {"replicas": "3"},
        {"replicas": -1},
        {"host_ipc": 1},
        {"mode": "DAEMON"},
        {"restartPolicy": "sometimes"},
        {"stopGrace": "soon"},
        {"volumes": [{"name": "data"}]},
        {"livenessProbe": {"httpGet": {"port": 80}}},
    ],
)
def test_an_invalid_value_is_rejected(fields):
    document = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}}
    assert VALIDATOR.is_valid(document | {"spec": {"image": "i"}})
    assert not VALIDATOR.is_valid(document | {"spec": {"image": "i", **fields}})
