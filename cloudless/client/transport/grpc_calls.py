"""Make blocking gRPC calls that Ctrl-C or a `CancelScope` can abort."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import grpc
from google.protobuf.message import Message

from cloudless.client.transport import cancellation
from cloudless.client.transport.helper_thread import call_in_thread


def start_call(start: Callable[[], Any]) -> Any:
    """Start an asynchronous gRPC call in a way that Ctrl-C cannot interrupt.

    gRPC registers the call and then starts the thread that polls it. After an interrupt between the two steps, closing
    the channel would wait for that call forever. Only the main thread receives interrupts.
    """
    return call_in_thread(start) if threading.current_thread() is threading.main_thread() else start()


def invoke_unary(stub: Any, request: Message, **options: Any) -> tuple[Any, Any]:
    """Return the response and the finished call. A cancelable call needs a polling thread, so others avoid it."""
    if not cancellation.is_cancelable():
        return stub.with_call(request, **options)
    call = start_call(partial(stub.future, request, **options))
    try:
        with cancellation.on_cancel(call.cancel):
            return call.result(), call
    except grpc.FutureCancelledError:
        raise cancellation.Canceled from None
    finally:
        call.cancel()


def read_responses(call: Any) -> Iterator[Any]:
    """Yield the responses of a streaming call. Raises Canceled instead of the gRPC error of a canceled call."""
    try:
        with cancellation.on_cancel(call.cancel):
            yield from call
    except grpc.RpcError:
        cancellation.raise_if_canceled()
        raise
