"""Insert `metadata.namespace` into the text of a manifest.

YAML is edited in place, because loading and dumping it would change unquoted `env` values such as `022`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import yaml

from cloudless.adapters.yaml_documents import load_documents
from cloudless.errors import FieldViolation, InvalidSpec

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def insert_namespace(text: str, documents: Sequence[Any], numbers: Sequence[int], namespace: str) -> str:
    """Insert a namespace into selected YAML documents of a manifest, and return the new text. `numbers` lists the
    1-based positions of the documents.

    `documents` is the parsed `text`. The result is parsed again; InvalidSpec is raised if anything else changed.
    """
    expected = [
        {**document, "metadata": {**document["metadata"], "namespace": namespace}} if number in numbers else document
        for number, document in enumerate(documents, 1)
    ]
    try:
        edited = _edit_yaml(text, numbers, namespace)
    except yaml.YAMLError:  # valid JSON that is not valid YAML, such as several objects without separators
        edited = "\n---\n".join(json.dumps(document, ensure_ascii=False) for document in expected)
    try:
        if _canonical(load_documents(edited)) == _canonical(expected):
            return edited
    except InvalidSpec:
        pass
    problem = FieldViolation(
        "metadata.namespace", "the manifest has no namespace, and cloudless cannot insert one automatically"
    )
    raise InvalidSpec([problem], hint=f"write `namespace: {namespace}` under `metadata`")


def _edit_yaml(text: str, numbers: Sequence[int], namespace: str) -> str:
    roots = list(yaml.compose_all(text, Loader=_Loader))
    for number in sorted(numbers, reverse=True):  # from the end, so that earlier offsets stay valid
        metadata = next(value for key, value in roots[number - 1].value if key.value == "metadata")
        start, end, replacement = _plan_edit(metadata, json.dumps(namespace))
        text = text[:start] + replacement + text[end:]
    return text


def _plan_edit(metadata: yaml.MappingNode, quoted_namespace: str) -> tuple[int, int, str]:
    """Compute the text edit that adds a namespace to a YAML document. Return the start offset, the end offset and the
    replacement text.
    """
    entry = f'"namespace": {quoted_namespace}'
    for key, value in metadata.value:
        if key.value == "namespace":  # present, but null
            return key.start_mark.index, value.end_mark.index, entry
    first_key = metadata.value[0][0].start_mark
    separator = ", " if metadata.flow_style else "\n" + " " * first_key.column
    return first_key.index, first_key.index, entry + separator


def _canonical(value: object) -> object:
    """Normalize a parsed YAML value for comparison. Two NaN values compare as equal afterward."""
    if isinstance(value, Mapping):
        return {key: _canonical(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_canonical(item) for item in value]
    return repr(value) if isinstance(value, float) else value
