"""Real processes end without a traceback on a closed pipe, on Ctrl-C and under an ASCII locale."""

import os
import pty
import select
import signal
import subprocess
import sys
import threading
import time

import psutil
import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.errors import NotFound
from cloudless.rpc.v1 import cluster_pb2, event_pb2, names_pb2, workload_pb2
from tests.architecture.tree import ROOT
from tests.unit.cli.command_tree import NOT_RUN, RUNNABLE, build_arguments, prepare_directory, start_coordinator
from tests.unit.cli.compose.projects import asked
from tests.waiting import DEADLINE_S

ASCII = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0", "PYTHONIOENCODING": "ascii"}
QUICK = {"cluster status", "compose convert", "config get", "node describe", "workload apply", "workload plan"}
"""Each process takes a moment to start, so the other commands run only with `-m slow`."""
ENDLESS = ["events --follow", "workload endpoints web --watch", "workload logs web --follow"]


@pytest.fixture
def coordinator():
    coordinator = start_coordinator()
    yield coordinator
    coordinator.stop()


@pytest.fixture
def start(coordinator, tmp_path):
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("CLOUDLESS_", "PYTHON"))}
    environment |= prepare_directory(tmp_path)
    environment |= {"CLOUDLESS_COORDINATORS": coordinator.address, "PYTHONPATH": f"{ROOT}:{tmp_path}"}
    processes = []

    def start(words, env=(), **streams):
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | streams
        command = [sys.executable, "-m", "cloudless.cli.main", *(words.split() if isinstance(words, str) else words)]
        env = environment | dict(env)
        processes.append(subprocess.Popen(command, cwd=tmp_path, env=env, start_new_session=True, **streams))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()


@pytest.fixture
def closed_pipe():
    reader, writer = os.pipe()
    os.close(reader)
    yield writer
    os.close(writer)


@pytest.fixture
def endless_streams(coordinator):
    """Make every stream send one message and then stay open."""
    finished = threading.Event()

    def stream(response):
        def answer(_):
            yield response
            finished.wait(DEADLINE_S)

        return answer

    coordinator.answer(rpc_catalog.WATCH, stream(event_pb2.WatchResponse()))
    coordinator.answer(rpc_catalog.READ_LOGS, stream(workload_pb2.ReadLogsResponse(task_id="web", data=b"line\n")))
    endpoints = names_pb2.WatchEndpointsResponse(complete=True, put=[{"task_id": "web"}])
    coordinator.answer(rpc_catalog.WATCH_ENDPOINTS, stream(endpoints))
    yield
    finished.set()


def finish(process):
    """Return the exit code, stdout and stderr, which must not contain a report from the interpreter."""
    stdout, stderr = ((data or b"").decode() for data in process.communicate(timeout=DEADLINE_S))
    assert not any(word in stderr for word in ("Traceback", "Exception ignored", "Fatal Python error")), stderr
    return process.returncode, stdout, stderr


def read_until(descriptor, text):
    received = b""
    while text not in received:
        assert select.select([descriptor], [], [], DEADLINE_S)[0]
        received += (data := os.read(descriptor, 4096))
        assert data, received


@pytest.mark.extended
@pytest.mark.parametrize(
    "words",
    [pytest.param(build_arguments(path), id=path, marks=() if path in QUICK else pytest.mark.slow) for path in RUNNABLE]
    + [pytest.param([*path.split(), "--help"], id=path, marks=pytest.mark.slow) for path in sorted(NOT_RUN)]
    + [pytest.param(["--help"], id="help")],
)
def test_every_command_runs_under_an_ascii_locale_with_a_closed_stdout(start, closed_pipe, words):
    code, _, stderr = finish(start(words, ASCII, stdout=closed_pipe))
    assert code in (0, 1), stderr


# --- closed pipes ---


@pytest.mark.extended
def test_a_closed_pipe_does_not_change_the_exit_code(coordinator, start, closed_pipe):
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse(health="unavailable"))
    coordinator.answer(rpc_catalog.GET_NODE, NotFound("no such node"))
    for words, code in (("cluster status", 3), ("node get n1", 4), ("node wrong", 2), ("version", 0)):
        assert finish(start(words, stdout=closed_pipe, stderr=closed_pipe))[0] == code


def test_a_closed_pipe_does_not_abort_a_series_of_changes(coordinator, start, closed_pipe):
    assert finish(start("workload delete a b c --no-wait", stdout=closed_pipe, stderr=closed_pipe))[0] == 0
    assert [request.name for request in asked(coordinator, rpc_catalog.DELETE_WORKLOAD)] == ["a", "b", "c"]


@pytest.mark.extended
@pytest.mark.parametrize("words", ENDLESS)
def test_a_closed_pipe_ends_a_stream(start, closed_pipe, endless_streams, words):
    assert finish(start(words, stdout=closed_pipe)) == (0, "", "")


def test_shell_completion_survives_a_closed_pipe(start, closed_pipe):
    variables = {"_CLOUDLESS_COMPLETE": "bash_complete", "COMP_WORDS": "cloudless wo", "COMP_CWORD": "1"}
    assert finish(start([], variables, stdout=closed_pipe)) == (0, "", "")


def test_closed_descriptors_are_treated_as_dev_null(start):
    assert finish(start("workload list", preexec_fn=lambda: os.closerange(0, 2)))[0] == 0


# --- Ctrl-C ---

INTERRUPTING_IMPORT = """
import signal, sys, time

def interrupt():
    signal.raise_signal(signal.SIGINT)

def wrap():
    try:
        interrupt()
    except KeyboardInterrupt as error:
        raise ImportError("initialization failed") from error

class Finalizer:
    def __del__(self):
        interrupt()

def swallow():
    Finalizer()
    for _ in range(int({timeout} * 100)):  # A signal that arrives just before a sleep does not interrupt it.
        time.sleep(0.01)

class Finder:
    def find_spec(self, name, path, target=None):
        if name == {module!r}:
            {action}()

sys.meta_path.insert(0, Finder())
"""


@pytest.mark.extended
@pytest.mark.parametrize("action", ["interrupt", "wrap", "swallow"])
@pytest.mark.parametrize(
    ("module", "words"), [("click", "workload list"), ("ssl", "workload list"), ("grpc", "workload logs web")]
)
def test_ctrl_c_during_an_import_exits_with_130(start, tmp_path, module, words, action):
    script = INTERRUPTING_IMPORT.format(module=module, action=action, timeout=DEADLINE_S)
    (tmp_path / "sitecustomize.py").write_text(script)
    assert finish(start(words))[0] == 130


def test_ctrl_c_during_shutdown_exits_with_130(start, tmp_path):
    script = "import atexit, signal\natexit.register(lambda: signal.raise_signal(signal.SIGINT))"
    (tmp_path / "sitecustomize.py").write_text(script)
    assert finish(start("version"))[0] == 130


@pytest.mark.extended
@pytest.mark.parametrize("words", ENDLESS)
def test_ctrl_c_ends_a_stream(start, endless_streams, words):
    process = start(words)
    read_until(process.stdout.fileno(), b"\n")
    process.send_signal(signal.SIGINT)
    assert finish(process)[0] == 130


@pytest.mark.extended
@pytest.mark.parametrize(
    ("words", "prompt"), [("cluster remove c1", b"[y/N]"), ("workload init", b"Name"), ("secret set key", b"Value")]
)
def test_ctrl_c_ends_a_prompt(coordinator, start, words, prompt):
    controller, terminal = pty.openpty()
    process = start(words, stdin=terminal, stdout=terminal, stderr=terminal)
    read_until(controller, prompt)
    deadline_s = time.monotonic() + DEADLINE_S
    while psutil.Process(process.pid).status() != psutil.STATUS_SLEEPING:  # Python misses a signal just before read()
        assert time.monotonic() < deadline_s
    process.send_signal(signal.SIGINT)
    assert (process.wait(DEADLINE_S), coordinator.requests) == (130, [])
    os.close(controller)
    os.close(terminal)


# --- encodings ---


@pytest.mark.extended
@pytest.mark.parametrize("locale", [ASCII, {"PYTHONIOENCODING": "ascii"}], ids=["locale", "streams"])
def test_output_is_utf8_under_an_ascii_locale(start, locale):
    code, stdout, _ = finish(start("compose convert", locale))
    assert (code, "OWNER: Zoë" in stdout) == (0, True)


@pytest.mark.extended
def test_arguments_and_paths_are_utf8_under_an_ascii_locale(coordinator, start, tmp_path):
    assert finish(start("node label n1 owner=Zoë", ASCII))[0] == 0
    assert asked(coordinator, rpc_catalog.UPDATE_NODE)[0].set_labels == {"owner": "Zoë"}
    (tmp_path / "zoë.env").write_text("CITY=Köln\n", encoding="utf-8")
    (tmp_path / "compose.yaml").write_text("name: shop\nservices: {web: {image: nginx, env_file: zoë.env}}", "utf-8")
    assert "CITY: Köln" in finish(start("compose convert", ASCII))[1]
    assert "nö.yaml: No such file" in finish(start("workload apply nö.yaml", ASCII))[2]


def test_control_characters_are_escaped_under_an_ascii_locale(coordinator, start):
    coordinator.answer(rpc_catalog.GET_NODE, NotFound("no node \x1b]0;title\x07"))
    assert "no node \\u001b]0;title" in finish(start("node get n1", ASCII))[2]


@pytest.mark.extended
@pytest.mark.parametrize("words", ["workload get", "node label n1", "workload apply", "--context", "-n", "-c"])
def test_an_argument_that_is_not_utf8_is_an_error(start, words):
    rest = ["--timeout", "0.1", "workload", "list"] if words.startswith("-") else []
    code, _, stderr = finish(start([*words.split(), b"owner=Zo\xeb", *rest], ASCII))
    assert code in (2, 4), stderr
