"""The data type that describes a coordinator RPC. Generated protobuf code is loaded lazily, because a command needs
only a few modules.
"""

from __future__ import annotations

import functools
import importlib
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

Q = TypeVar("Q", bound=Message)
A = TypeVar("A", bound=Message)
ATTEMPT_S = 2.0

_PACKAGE = "cloudless.rpc.v1"


@dataclass(frozen=True, slots=True)
class Method(Generic[Q, A]):
    """An RPC, identified as `Service/Method`, and its retry policy.

    `proto_file` is the name of the file in `protos/` that defines the RPC, without the suffix. `repeatable` is true if
    the RPC is idempotent: a read, or a write that carries a request ID. `attempt_s` is the time that one coordinator
    may take before the client tries the next one.
    """

    name: str
    proto_file: str
    repeatable: bool = True
    attempt_s: float = ATTEMPT_S

    @property
    def path(self) -> str:
        return f"/{_PACKAGE}.{self.name}"

    @property
    def request(self) -> type[Q]:
        return _load_messages(self.name, self.proto_file)[0]

    @property
    def response(self) -> type[A]:
        return _load_messages(self.name, self.proto_file)[1]

    @property
    def writes(self) -> bool:
        """Whether the RPC modifies the cluster state. The request of such an RPC carries a request ID."""
        options = self.request.DESCRIPTOR.fields_by_name.get("options")
        kind = options.message_type if options else None
        return kind is not None and kind.name == "WriteOptions"

    @property
    def has_side_effects(self) -> bool:
        """Whether the RPC is a write or another action, such as sending a signal to a task."""
        return self.writes or not self.repeatable


@functools.cache
def _load_messages(name: str, proto_file: str) -> tuple[Any, Any]:
    service, _, method = name.partition("/")
    generated = importlib.import_module(f"{_PACKAGE}.{proto_file}_pb2")
    descriptor = generated.DESCRIPTOR.services_by_name[service].methods_by_name[method]
    return GetMessageClass(descriptor.input_type), GetMessageClass(descriptor.output_type)
