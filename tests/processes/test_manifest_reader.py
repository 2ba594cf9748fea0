"""Manifests are read in another process, which may end or hang without harm to who asks."""

import asyncio
import io
import json
import os
import pickle
import signal
from pathlib import Path

import pytest

from cloudless.adapters.manifest_reader import process, worker
from cloudless.adapters.manifest_reader.process import ReaderProcess
from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX, load_documents
from cloudless.core.manifest import parse_manifests
from cloudless.errors import InvalidSpec, TooLarge, Unavailable
from tests.waiting import DEADLINE_S

EXAMPLES = sorted(Path(__file__).parents[2].joinpath("examples").glob("*.yaml"))
SMALL = "apiVersion: cloudless/v1\nkind: Workload\nmetadata: {name: web}\nspec: {command: [run]}\n"


@pytest.fixture
async def reader():
    made = ReaderProcess()
    yield made
    await made.stop()


def pid_of(reader: ReaderProcess) -> int:
    assert reader._process is not None
    return reader._process.pid


@pytest.mark.parametrize("name", [b"re.compile", b"quote"])
def test_an_answer_makes_nothing_but_values(name: bytes) -> None:
    words = (b"cloudless.core.manifest.names", name)
    raw = b"\x80\x04" + b"".join(b"\x8c" + bytes([len(word)]) + word for word in words) + b"\x93."
    with pytest.raises(pickle.UnpicklingError):
        process._Unpickler(io.BytesIO(raw)).load()


async def test_it_reads_what_the_parser_reads(reader: ReaderProcess) -> None:
    assert EXAMPLES
    for path in EXAMPLES:
        text = path.read_text(encoding="utf-8")
        assert await reader.read(text) == parse_manifests(load_documents(text)), path.name
    large = json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "é\u2028"}, "spec": {}})
    for text in (large, "{", "a: &b 1", SMALL + "replica: 1", "", "\ud800"):
        with pytest.raises(InvalidSpec) as here:
            parse_manifests(load_documents(text))
        with pytest.raises(InvalidSpec) as there:
            await reader.read(text)
        assert there.value.problems == here.value.problems
    with pytest.raises(TooLarge):
        await reader.read(" " * (TEXT_BYTES_MAX + 1))


async def test_after_its_end_there_is_another(reader: ReaderProcess) -> None:
    first = await reader.read(SMALL)
    ended = pid_of(reader)
    os.kill(ended, signal.SIGKILL)
    for _ in range(2):  # whether or not the end was noticed before the next text
        try:
            assert await reader.read(SMALL) == first
        except Unavailable:
            continue
    assert await reader.read(SMALL) == first
    assert pid_of(reader) != ended


async def test_one_that_hangs_is_replaced(reader: ReaderProcess, monkeypatch: pytest.MonkeyPatch) -> None:
    first = await reader.read(SMALL)
    monkeypatch.setattr(process, "PARSE_TIMEOUT_S", 0.3)
    os.kill(pid_of(reader), signal.SIGSTOP)
    with pytest.raises(Unavailable, match="timed out"):
        await reader.read(SMALL)
    monkeypatch.undo()
    assert await reader.read(SMALL) == first


async def test_the_start_does_not_count_toward_the_parse_timeout(reader, monkeypatch):
    monkeypatch.setattr(process, "PARSE_TIMEOUT_S", 0)
    assert await reader.read(SMALL) == parse_manifests(load_documents(SMALL))


async def test_a_caller_who_goes_away_leaves_no_half_answer(reader: ReaderProcess) -> None:
    await reader.read(SMALL)
    held = pid_of(reader)
    asked = asyncio.create_task(reader.read(SMALL.replace("web", "other")))
    await asyncio.sleep(0)
    asked.cancel()
    await asyncio.wait([asked])
    assert asked.cancelled()
    assert (await reader.read(SMALL))[0].name == "web"
    assert pid_of(reader) == held


async def test_a_text_that_takes_too_long_ends_the_process_and_is_to_blame(
    reader: ReaderProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow = f"import time; from {worker.__name__} import *; import {worker.__name__} as w; w.CPU_LIMIT_S = 0.2\n"
    slow += "def spin(text):\n    while True: pass\nw._read = spin\nmain()"
    monkeypatch.setattr(
        process, "_build_arguments", lambda _: ("-I", "-S", "-c", f"import sys; sys.path += {process._PATHS!r}\n{slow}")
    )
    with pytest.raises(TooLarge, match="CPU time"):
        await reader.read(SMALL)
    monkeypatch.undo()
    assert await reader.read(SMALL)


async def test_it_ends_with_its_coordinator(reader: ReaderProcess) -> None:
    await reader.read(SMALL)
    held = reader._process
    assert held is not None
    assert held.stdin is not None
    held.stdin.close()  # as the kernel does for a process that is killed
    async with asyncio.timeout(DEADLINE_S):
        assert await held.wait() == 0
