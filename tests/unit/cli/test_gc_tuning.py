"""A command that runs for long does not keep its garbage."""

import subprocess
import sys

PROGRAM = """
import gc
from cloudless.cli.gc_tuning import delay_garbage_collection
usual = gc.get_threshold()
with delay_garbage_collection():
    assert gc.get_threshold() > usual
    kept = [[] for _ in range(400_000)]
    assert gc.get_threshold() == usual
"""


def test_the_first_collection_brings_the_usual_rule_back():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)


SHORT_PROGRAM = """
import gc, os
from cloudless.cli.gc_tuning import delay_garbage_collection
with delay_garbage_collection():
    kept = [[] for _ in range(20_000)]
    gc.callbacks.append(lambda phase, info: os._exit(1))
kept += [[] for _ in range(10)]
os._exit(0)
"""


def test_the_end_of_a_short_command_triggers_no_collection():
    subprocess.run([sys.executable, "-c", SHORT_PROGRAM], check=True)
