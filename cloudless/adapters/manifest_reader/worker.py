"""The process that reads manifests: one text after the other from standard input, each answered on standard output.

Texts and answers are preceded by their length. An answer is pickled: what was read, or what is wrong with it. A text
that takes too long ends the process instead, by the signal `OVERTIME`.
"""

from __future__ import annotations

import os
import pickle
import resource
import signal
import struct
import sys
from typing import BinaryIO

from cloudless.adapters.yaml_documents import load_documents
from cloudless.core.manifest import parse_manifests
from cloudless.errors import InvalidSpec, TooLarge

LENGTH = struct.Struct("!I")
PROCESSOR_S = 2.0
"""For one text; the largest takes a quarter of it."""
MEMORY_BYTES = 256 << 20
OVERTIME = signal.SIGPROF
SPLIT = "split it into several"
READ, INVALID, TOO_LARGE = range(3)


def main() -> None:
    """Answer until the input ends."""
    os.setpriority(os.PRIO_PROCESS, 0, max(0, os.getpriority(os.PRIO_PROCESS, 0)))  # a coordinator's may be higher
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
    asked, answers = sys.stdin.buffer, sys.stdout.buffer
    while head := asked.read(LENGTH.size):
        text = asked.read(*LENGTH.unpack(head)).decode("utf-8", "surrogatepass")
        _answer(answers, text)


def _answer(answers: BinaryIO, text: str) -> None:
    signal.setitimer(signal.ITIMER_PROF, PROCESSOR_S)  # OVERTIME, which ends it whatever it is doing
    try:
        answer = pickle.dumps(_read(text), pickle.HIGHEST_PROTOCOL)
    except MemoryError:
        what = f"the manifest takes more than {MEMORY_BYTES >> 20} MiB of memory to read"
        answer = pickle.dumps((TOO_LARGE, (what, SPLIT)))
    signal.setitimer(signal.ITIMER_PROF, 0)
    answers.write(LENGTH.pack(len(answer)) + answer)
    answers.flush()


def _read(text: str) -> tuple[int, object]:
    try:
        return READ, parse_manifests(load_documents(text))
    except InvalidSpec as error:
        return INVALID, (error.problems, error.hint)
    except TooLarge as error:
        return TOO_LARGE, (error.message, error.hint)


if __name__ == "__main__":
    main()
