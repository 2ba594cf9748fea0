"""Read the options of `options.proto` from compiled descriptors, and remove them from the descriptors."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from google.protobuf import descriptor_pool, json_format, message_factory
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorSet

PACKAGE = "cloudless.rpc.v1"
HTTP_VERBS = ("get", "post", "put", "patch", "delete")
_OPTIONS_FILE = "cloudless/rpc/v1/options.proto"
Option = dict[str, Any]
"""The fields of an option that are set, by name. Enum values are strings."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Declaration:
    """One RPC with its options. `method` is a method descriptor, and `component` is an option of the service."""

    method: Any
    component: str = ""
    access: Option | None = None
    http: Iterable[Option] = ()
    conditional: bool = False
    retry: Option | None = None

    @property
    def name(self) -> str:
        return f"{self.service}/{self.method.name}"

    @property
    def service(self) -> str:
        return str(self.method.containing_service.name)

    @property
    def proto_file(self) -> str:
        return get_file_stem(self.method.containing_service)

    @property
    def constant(self) -> str:
        """The name of the RPC in the client's catalog, such as GET_STATUS."""
        return re.sub(r"(?<!^)(?=[A-Z])", "_", self.method.name).upper()

    @property
    def is_for_users(self) -> bool:
        return bool({"role", "unauthenticated"} & (self.access or {}).keys())


def get_file_stem(descriptor: Any) -> str:
    return PurePosixPath(descriptor.file.name).stem


def get_route(http: Option) -> tuple[str, str]:
    """Return the HTTP method and the path of an `http` option, or two empty strings if the option has no path."""
    return next(((verb.upper(), http[verb]) for verb in HTTP_VERBS if verb in http), ("", ""))


def read_declarations(files: FileDescriptorSet) -> list[Declaration]:
    """Return the declarations of all cloudless RPCs, sorted by file and then in the order of their definitions."""
    pool: Any = descriptor_pool.DescriptorPool()
    for file in files.file:
        pool.Add(file)
    message_factory.GetMessageClassesForFiles([_OPTIONS_FILE], pool)  # registers the options as extensions
    return [
        Declaration(
            method=pool.FindMethodByName(f"{PACKAGE}.{service.name}.{method.name}"),
            **_read_options(pool, service.options),
            **_read_options(pool, method.options),
        )
        for file in sorted(files.file, key=lambda file: file.name)
        if file.package == PACKAGE
        for service in file.service
        for method in service.method
    ]


def _read_options(pool: Any, options: Any) -> dict[str, Any]:
    options_class = message_factory.GetMessageClass(pool.FindMessageTypeByName(options.DESCRIPTOR.full_name))
    parsed = options_class.FromString(options.SerializeToString())
    values = json_format.MessageToDict(parsed, preserving_proto_field_name=True)
    prefix = f"[{PACKAGE}."
    return {name[len(prefix) : -1]: value for name, value in values.items() if name.startswith(prefix)}


def strip_options(files: FileDescriptorSet) -> None:
    """Remove the options and their imports, so that no process spends time or memory on loading them."""
    for file in files.file:
        if _OPTIONS_FILE in file.dependency:
            file.dependency.remove(_OPTIONS_FILE)
        for service in file.service:
            service.ClearField("options")
            for method in service.method:
                method.ClearField("options")
        _strip_default_json_names(file.message_type)
    files.file.remove(next(file for file in files.file if file.name == _OPTIONS_FILE))


def _strip_default_json_names(messages: Iterable[DescriptorProto]) -> None:
    """Remove the JSON names that protoc adds to a descriptor set. They would enlarge the generated modules."""
    for message in messages:
        _strip_default_json_names(message.nested_type)
        for field in message.field:
            if field.json_name == re.sub(r"_(.)", lambda match: match[1].upper(), field.name):
                field.ClearField("json_name")
