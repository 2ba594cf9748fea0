"""Sample the resident memory of the CLI, the coordinators and the agents during a deployment."""

import threading
from contextlib import contextmanager, suppress

import psutil

PROGRAMS = {"cli": "the CLI", "coordinator": "a coordinator", "agent": "an agent"}
_SAMPLE_PERIOD_S = 0.1


@contextmanager
def track_peak_memory(cluster):
    """Yield the highest value of each program in MB. The values are final when the block ends."""
    peaks, stopped = dict.fromkeys(PROGRAMS, 0.0), threading.Event()
    servers = [(server.role, psutil.Process(server.pid)) for server in cluster.processes.values()]

    def sample():
        while not stopped.wait(_SAMPLE_PERIOD_S):
            with suppress(psutil.Error):
                clis = [("cli", child) for child in psutil.Process().children() if child.name() == "cloudless"]
                for program, process in (*servers, *clis):
                    peaks[program] = max(peaks[program], process.memory_info().rss / 2**20)

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield peaks
    finally:
        stopped.set()
        thread.join()
