"""Run a task as a command inside the container of its owner (`sidecarOf.exec`).

Docker keeps neither the output of such a command nor a lasting record of it, so the agent stores both::

    <data>/exec-tasks/<task id>/state.json, stdout.log, stderr.log

The state is written before the command starts, and a task that has a state is never started again.
"""
