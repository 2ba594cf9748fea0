"""Record the RPCs of a command, and count the round trips that it waits for.

The depth of a call is the length of the longest chain of calls that it had to wait for, including itself. It follows
from the program's structure and not from timing: each thread has a logical clock, which a response advances, and which
passes to another thread through `Thread.start`, `Thread.join`, a `Future` or a `SimpleQueue`. A stream counts as one
call. Only a loop that polls makes a varying number of calls.
"""

from __future__ import annotations

import itertools
import json
import os
import queue
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Collection
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import TYPE_CHECKING

from google.protobuf.text_format import MessageToString

from cloudless.cli import main as cli_main
from cloudless.client.transport import sync_client
from tests import preloaded

if TYPE_CHECKING:
    from tests.integration.compose_shell import Shell

TIMEOUT_S = 150.0
_FILE_VARIABLE = "RPC_TRACE_FILE"


@dataclass(frozen=True, order=True)
class Call:
    depth: int
    method: str
    request: str


@dataclass(frozen=True)
class Trace:
    calls: list[Call]
    output: str

    @property
    def depth(self) -> int:
        return max((call.depth for call in self.calls), default=0)

    def list_repeated(self, ignored: Collection[str] = ()) -> list[str]:
        """Return the methods that received the same request more than once."""
        counts = Counter((call.method, call.request) for call in self.calls if call.method not in ignored)
        return [method for (method, _), count in counts.items() if count > 1]

    def __str__(self) -> str:
        return "\n".join(f"{call.depth:3} {call.method} {call.request[:100]}" for call in self.calls)


def trace_command(shell: Shell, *words: str, code: int = 0, uncounted: Collection[str] = ()) -> Trace:
    """Run `cloudless WORDS`, or Python code if the words are `-c CODE`.

    The methods in `uncounted`, such as long polls, are recorded but add no depth.
    """
    with tempfile.NamedTemporaryFile("r") as records, tempfile.TemporaryFile("w+") as output:
        environment = shell.environment | {_FILE_VARIABLE: records.name}
        arguments = [",".join(uncounted), *words]
        process = preloaded.Started(arguments, environment, output, module=__name__, cwd=shell.folder)
        try:
            exit_code = process.wait(TIMEOUT_S)
        finally:
            process.kill()
        output.seek(0)
        trace = Trace(sorted(Call(*json.loads(line)) for line in records), output.read())
    print(f"$ cloudless {' '.join(words)}\n{trace.output}{trace}")
    assert exit_code == code, trace.output
    return trace


class _Clock(threading.local):
    depth = 0

    def advance(self, depth: int) -> None:
        self.depth = max(self.depth, depth)


_clock = _Clock()


def _trace_calls(path: str, uncounted: Collection[str]) -> None:
    invoke_unary, start_call, read_responses = (
        sync_client.invoke_unary, sync_client.start_call, sync_client.read_responses,
    )  # fmt: skip
    numbers = itertools.count()

    def record(stub, request) -> int:
        method = stub._method.decode().rpartition("/")[2]
        depth = _clock.depth + (method not in uncounted)
        text = (
            MessageToString(request, as_one_line=True) if hasattr(request, "DESCRIPTOR") else f"stream {next(numbers)}"
        )
        with open(path, "a") as file:
            file.write(json.dumps([depth, method, text]) + "\n")
        return depth

    def traced_unary(stub, request, **options):
        _clock.advance(record(stub, request))
        return invoke_unary(stub, request, **options)

    def traced_start(start):
        depth = record(start.func, start.args[0])
        call = start_call(start)
        call.depth = depth
        return call

    def traced_responses(call):
        _clock.advance(call.depth)
        return read_responses(call)

    sync_client.invoke_unary = traced_unary
    sync_client.start_call = traced_start
    sync_client.read_responses = traced_responses


def _trace_threads() -> None:
    start, join = threading.Thread.start, threading.Thread.join

    def traced_start(thread):
        depth, run = _clock.depth, thread.run

        def traced_run():
            _clock.depth = depth
            try:
                run()
            finally:
                thread.depth = _clock.depth

        thread.run = traced_run
        start(thread)

    def traced_join(thread, timeout=None):
        join(thread, timeout)
        _clock.advance(getattr(thread, "depth", 0))

    threading.Thread.start, threading.Thread.join = traced_start, traced_join


def _trace_futures() -> None:
    submit, get_result = ThreadPoolExecutor.submit, Future.result

    def traced_submit(executor, function, /, *args, **kwargs):
        depth = _clock.depth

        def run():
            is_sequential = executor._max_workers == 1
            _clock.depth = max(depth, _clock.depth) if is_sequential else depth
            return function(*args, **kwargs)

        return submit(executor, run)

    def with_depth(finish):
        def traced_finish(future, outcome):
            future.depth = _clock.depth
            finish(future, outcome)

        return traced_finish

    def traced_result(future, timeout=None):
        try:
            return get_result(future, timeout)
        finally:
            _clock.advance(getattr(future, "depth", 0))

    ThreadPoolExecutor.submit, Future.result = traced_submit, traced_result
    Future.set_result, Future.set_exception = with_depth(Future.set_result), with_depth(Future.set_exception)


class _TracedQueue(queue.SimpleQueue):
    def put(self, item, block=True, timeout=None):
        super().put((_clock.depth, item))

    def put_nowait(self, item):
        self.put(item)

    def get(self, block=True, timeout=None):
        depth, item = super().get(block, timeout)
        _clock.advance(depth)
        return item

    def get_nowait(self):
        return self.get(block=False)


def main() -> None:
    _trace_calls(os.environ.pop(_FILE_VARIABLE), sys.argv.pop(1).split(","))
    _trace_threads()
    _trace_futures()
    queue.SimpleQueue = _TracedQueue
    if sys.argv[1] == "-c":
        exec(sys.argv[2], {})
    else:
        sys.argv[0] = "cloudless"
        cli_main.main()
