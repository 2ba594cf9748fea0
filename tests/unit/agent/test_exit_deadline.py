"""A thread that never returns does not keep a stopped agent alive."""

import subprocess
import sys

from tests.waiting import DEADLINE_S

AGENT = """
import asyncio, sys, threading
from cloudless.agent import main, runtime
from cloudless.agent.state import exit_deadline

async def run_agent(settings, before_cleanup):
    asyncio.get_running_loop().run_in_executor(None, threading.Event().wait)
    before_cleanup()

exit_deadline.CLEANUP_TIMEOUT_S = 0.01
runtime.run_agent = run_agent
sys.exit(main.main())
"""


def test_the_agent_exits_although_a_thread_is_blocked(tmp_path):
    settings = {"CLOUDLESS_DATA_DIR": str(tmp_path), "CLOUDLESS_COORDINATOR_ADDR": "127.0.0.1:1"}
    settings |= {"CLOUDLESS_NODE_ID": "n1", "CLOUDLESS_TLS_ENABLED": "false", "CLOUDLESS_ALLOW_PLAIN_NETWORK": "true"}
    result = subprocess.run(
        [sys.executable, "-c", AGENT], env=settings, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )
    assert "exiting because the cleanup took over 0.01 s; the next start completes it" in result.stderr
    assert result.returncode == 0
