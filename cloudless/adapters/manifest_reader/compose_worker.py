"""The entry point of the subprocess that converts or edits a Compose project. It has the limits of `worker`."""

from __future__ import annotations

import pickle
from functools import partial

from cloudless.adapters.compose_yaml import parse_documents
from cloudless.adapters.manifest_reader.worker import READ, serve
from cloudless.adapters.yaml_documents import dump_yaml
from cloudless.adapters.yaml_editor import YamlEditor
from cloudless.core.compose.self_contained.conversion import convert_submitted
from cloudless.core.compose.self_contained.source_edits import edit_source


def main() -> None:
    serve(_convert)


def _convert(request: bytes) -> tuple[int, object]:
    submitted, facts, service, edit = pickle.loads(request)  # the coordinator wrote this pickle
    convert = partial(convert_submitted, facts=facts, parse=parse_documents, dump=dump_yaml)
    return READ, edit_source(submitted, service, edit, convert, YamlEditor) if edit else convert(submitted)
