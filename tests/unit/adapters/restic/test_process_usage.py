"""The counters of a process include what its descendants have waited for a CPU."""

import os
import subprocess
import sys

from cloudless.adapters.restic.process_usage import read_cpu_wait_s

# The child and its parent share one CPU, so each waits while the other computes.
COMPETING = """
import os, sys, time
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
child = os.fork()
while time.process_time() < 0.1:
    pass
os.write(1, b"%07d" % child)
sys.stdin.read()
"""


def test_the_wait_of_a_process_includes_the_wait_of_its_child():
    command = [sys.executable, "-I", "-S", "-c", COMPETING]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        child_pid = max(int(os.read(parent.stdout.fileno(), 7)) for _ in range(2))
        child_wait_s = read_cpu_wait_s(str(child_pid))
        assert 0 < child_wait_s < read_cpu_wait_s(str(parent.pid))
