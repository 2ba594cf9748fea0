"""Generate the JSON Schema that editors use to complete and check manifests."""

from __future__ import annotations

import json

from cloudless.core.manifest import API_VERSIONS
from cloudless.core.manifest.declarations import METADATA, SPEC
from cloudless.core.manifest.fields.json_schema import Schema, build_choice_schema, build_record_schema


def build_manifest_schema() -> Schema:
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Workload manifest for cloudless",
        "type": "object",
        "properties": {
            "apiVersion": {
                "description": "The version of the manifest format.",
                **build_choice_schema(API_VERSIONS, ""),
            },
            "kind": {"description": "The kind of object to create.", **build_choice_schema(("Workload",), "")},
            "metadata": build_record_schema(METADATA, "#/properties/metadata"),
            "spec": build_record_schema(SPEC, "#/properties/spec"),
        },
        "patternProperties": {"^api_version$": {"$ref": "#/properties/apiVersion"}},
        "additionalProperties": False,
        "required": ["kind", "metadata", "spec"],
        "anyOf": [{"required": ["apiVersion"]}, {"required": ["api_version"]}],
    }


def format_manifest_schema() -> str:
    return json.dumps(build_manifest_schema(), indent=1) + "\n"
