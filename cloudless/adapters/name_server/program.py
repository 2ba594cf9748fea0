"""The name server's process, from the sockets that it inherits to its end.

::

    agent ──connects to `SOCKET_NAME` in its data directory──► server
          ◄──its version, with the UDP and TCP sockets───────
          ──a line of JSON: {"table": …}, {"start": …}, {}───►
          ◄──one byte: that is in effect─────────────────────

The greeting must stay as it is: by it an agent of any version takes the sockets over for a server of its own. The agent
that starts a server talks through its standard input instead. No question is read before there is a table, and the
table is never on disk. The loop that answers the agent is the one that answers questions: if one hangs, both do.

The server ends when its socket's file is gone, be it with the data directory or because a successor has put its own
there. It first answers what it has taken.
"""

from __future__ import annotations

import json
import os
import select
import socket
import sys
import threading
import time
from contextlib import suppress

from cloudless.adapters.name_server.answers import Answers
from cloudless.adapters.name_server.forwarding import Forwarder
from cloudless.adapters.name_server.listening import Listener

SOCKET_NAME = "names.sock"
USER = 65533
"""Not `nobody`, as which tasks may run: they could signal it."""
LOOK_PERIOD_S = 0.5
LAST_ANSWERS_S = 5.0
STACK_BYTES = 256 * 1024
CHUNK_BYTES = 64 * 1024


class Control:
    """The server's side of the talk with one agent at a time. `door` is where later ones connect."""

    def __init__(self, answers: Answers, version: str, sockets: list[int]) -> None:
        self.agent: socket.socket | None = socket.socket(fileno=0)
        self.door: socket.socket | None = None
        self._answers = answers
        self._version = version
        self._sockets = sockets
        self._file = -1
        self._unread = b""

    def open_door(self) -> None:
        """Take the predecessor's place in the current directory. Raises OSError."""
        with suppress(FileNotFoundError):
            os.unlink(SOCKET_NAME)
        door = socket.socket(socket.AF_UNIX)
        door.bind(SOCKET_NAME)
        door.listen()
        self._file = os.open(SOCKET_NAME, os.O_PATH)
        self.door = door

    def is_wanted(self) -> bool:
        """Return whether an agent can still reach this server."""
        return os.fstat(self._file).st_nlink > 0 if self.door else self.agent is not None

    def greet(self, door: socket.socket) -> None:
        """Take the next agent in place of the last. Raises OSError."""
        self.agent, _ = door.accept()
        self._unread = b""
        socket.send_fds(self.agent, [self._version.encode()], self._sockets)

    def obey(self, agent: socket.socket) -> None:
        """Read on, and carry out the orders that are complete. Raises OSError."""
        chunk = agent.recv(CHUNK_BYTES)
        if not chunk:
            self.agent = None
        *lines, self._unread = (self._unread + chunk).split(b"\n")
        for order in map(json.loads, lines):
            if "table" in order:
                self._answers.update(**order["table"])
            if "start" in order:
                self._answers.note_start(order["start"])
            agent.send(b"\n")


def main() -> None:
    """Serve as the last argument says, in the data directory."""
    given = json.loads(sys.argv[-1])
    os.umask(0o077)
    threading.stack_size(STACK_BYTES)
    answers = Answers()
    control = Control(answers, given["version"], given["sockets"])
    listener = Listener(answers, Forwarder(given["resolv_conf"], given["resolver_port"]), tuple(given["bridges"]))
    while not answers.domain:
        if control.agent is None:
            return
        control.obey(control.agent)
    with suppress(OSError):  # the disk has no room even for a name: then it serves as long as this agent lives
        control.open_door()
    _drop_privileges()
    with socket.socket(fileno=given["sockets"][0]) as udp, socket.socket(fileno=given["sockets"][1]) as tcp:
        _serve(control, listener, udp, tcp)
        _finish_answers()


def _drop_privileges() -> None:
    os.chdir("/")
    with suppress(OSError):  # not root, or in a container that has no other user
        os.setgroups([])
        os.setresgid(USER, USER, USER)
        os.setresuid(USER, USER, USER)


def _serve(control: Control, listener: Listener, udp: socket.socket, tcp: socket.socket) -> None:
    while control.is_wanted():
        takers = (
            (udp, listener.take_datagram),
            (tcp, listener.take_connection),
            (control.agent, control.obey),
            (control.door, control.greet),
        )
        poll = select.poll()
        for source, _ in takers:
            if source is not None:
                poll.register(source, select.POLLIN)
        ready = dict(poll.poll(LOOK_PERIOD_S * 1000))
        for source, take in takers:
            if source is not None and source.fileno() in ready:
                with suppress(OSError):
                    take(source)


def _finish_answers() -> None:
    deadline_s = time.monotonic() + LAST_ANSWERS_S
    while threading.active_count() > 1 and time.monotonic() < deadline_s:
        time.sleep(0.05)
