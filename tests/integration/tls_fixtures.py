"""The setup that `test_tls` shares with other test modules."""

from __future__ import annotations

from typing import Any

import grpc
import grpc.aio
from google.protobuf import message_factory

from tests.waiting import DEADLINE_S

OPEN_STREAM_S = 2.0
"""How long a stream that the caller may open is observed. It stays silent, because the test sends nothing."""
DENIED = {grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAUTHENTICATED}
OPEN_TO_ALL = {"GetCa", "Enrol", "Reenrol", "IssueCiCertificate"}
FOR_AGENTS = {"Session", "Renew", "WhoAmI", "ListRegistryImages", "ListRemovableImages"} | OPEN_TO_ALL


async def outcome_of(channel: grpc.aio.Channel, service: str, method: Any, allowed: set[str]) -> grpc.StatusCode:
    """Call a method with an empty request and return the status code. For a stream, read only the first response."""
    path = f"/{service}/{method.name}"
    request = message_factory.GetMessageClass(method.input_type)()
    kinds = {(False, False): "unary_unary", (False, True): "unary_stream", (True, True): "stream_stream"}
    make = getattr(channel, kinds[method.client_streaming, method.server_streaming])
    call = make(path, lambda m: m.SerializeToString(), lambda raw: raw)
    # On a stream that is refused at its opening nothing is sent: gRPC's own error for that could be the first one told.
    if method.client_streaming:
        started = call(timeout=OPEN_STREAM_S if method.name in allowed else DEADLINE_S)
    else:
        started = call(request, timeout=DEADLINE_S)
    try:
        if method.server_streaming:
            if await started.read() is grpc.aio.EOF:
                return await started.code()
            started.cancel()
            return grpc.StatusCode.OK
        await started
    except grpc.aio.AioRpcError as error:
        return error.code()
    return grpc.StatusCode.OK
