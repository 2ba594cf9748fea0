"""Pidfds and memfds work with every build of Python."""

import os
import signal
import subprocess

import pytest

from cloudless.adapters.host.descriptors import create_memfd, open_pidfd, signal_pidfd


def test_a_pidfd_signals_its_process_until_the_process_is_gone():
    child = subprocess.Popen(["sleep", "3600"])
    with open(open_pidfd(child.pid), "rb") as pidfd:
        signal_pidfd(pidfd.fileno(), signal.SIGTERM)
        assert child.wait() == -signal.SIGTERM
        assert not os.get_inheritable(pidfd.fileno())
        with pytest.raises(ProcessLookupError):
            signal_pidfd(pidfd.fileno(), signal.SIGTERM)


def test_a_memfd_is_not_on_disk_and_is_not_inherited():
    with open(create_memfd("key"), "rb") as file:
        assert os.readlink(f"/proc/self/fd/{file.fileno()}") == "/memfd:key (deleted)"
        assert not os.get_inheritable(file.fileno())
