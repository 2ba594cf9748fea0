"""The ID of the task in the executor tests.

When a supervisor dies, the executor kills every process on the machine that has the task's ID in its environment. Tests
that run at the same time must therefore use different IDs.
"""

import os

TASK_ID = f"t1-{os.getpid()}"
