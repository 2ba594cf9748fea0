"""Generate valid and invalid manifests from the specs in `generated_cases.yaml`.

The cases are not derived from the declarations, so a mistake in a declaration cannot hide itself.
"""

import copy
import json
import random
from pathlib import Path

import yaml

from cloudless.adapters.yaml_documents import load_documents
from cloudless.core.text.field_reader import to_snake
from tests.architecture.tree import ROOT

VALUES = json.loads(r"""[
  null, true, false, 0, 1, -1, 2, 64, 65, 100, 101, 400, 1000, 1001, -1001, 3600, 3601, 10000, 10001, 65535, 65536,
  604801, 2592001, 1000001, 4194305, 0.01, 0.05, 0.5, "", "x", "p", "no", "7", "0%", "25%", "30s", "1Gi", "500m", "/",
  "/x", "/dev/x", "a.example.com", "root", "local", "process", "PER_NODE", "exists", "udp", "SIGPWR", "unlimited",
  "private", "10.0.0.1", [], [""], ["x"], [1], [null], [{}], ["x", "x"], {}, {"x": "y"}, {"a.b": 1}
]""")
VALUES += ["x" * length for length in (129, 254, 257, 513, 4_097, 16_385)]
VALUES += [["x"] * count for count in (17, 33)] + [{f"k{index}": "v" for index in range(33)}]
_DELETE = object()


def list_base_documents():
    specs = yaml.safe_load(Path(__file__).with_name("generated_cases.yaml").read_text(encoding="utf-8"))
    documents = [
        {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}, "spec": spec} for spec in specs
    ]
    documents[0]["metadata"] |= {"namespace": "shop", "labels": {"b": "1", "a": "2"}, "annotations": {"c": "d"}}
    return documents


def list_examples():
    texts = (path.read_text(encoding="utf-8") for path in sorted((ROOT / "examples").rglob("*.yaml")))
    return [document for text in texts if "kind: Workload" in text for document in load_documents(text) if document]


def list_locations(value, location=()):
    """Yield the keys that lead to each value in a document."""
    children = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, child in children:
        yield (*location, key)
        yield from list_locations(child, (*location, key))


def change(document, location, value=_DELETE, rename=None):
    """Return a copy of a document in which one value is replaced, deleted, or moved to the key `rename`."""
    key, *rest = location
    result = copy.copy(document)
    if rest:
        result[key] = change(document[key], rest, value, rename)
    elif rename:
        result[rename] = result.pop(key)
    elif value is _DELETE:
        del result[key]
    else:
        result[key] = value
    return result


def generate_cases(values_per_field, combinations):
    """Yield the base documents, changes to each of their fields, and documents with several changes."""
    generator = random.Random(0)
    documents = list_base_documents()
    for document in documents:
        yield document
        for location in list_locations(document):
            if document is not documents[0] and (len(location) == 1 or location[0] == "metadata"):
                continue
            yield change(document, location)
            if isinstance(key := location[-1], str):
                yield change(document, location, rename=f"{key}x")
                if to_snake(key) != key:
                    yield change(document, location, rename=to_snake(key))
            yield from (change(document, location, value) for value in generator.sample(VALUES, values_per_field))
    for _ in range(combinations):
        first, second = generator.sample(documents, 2)
        document = {**first, "spec": first["spec"] | second["spec"]}
        for _ in range(generator.randrange(3)):
            location = generator.choice(list(list_locations(document)))
            document = change(document, location, generator.choice([_DELETE] * 40 + VALUES[:-3]))
        yield document
