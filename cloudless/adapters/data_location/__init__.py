"""Keep the agent's data directory on another disk (`node move-data`). The functions block.

::

    /etc/cloudless/agent-data.json   see `record`; replacing this file is the atomic switch between two copies
    /etc/cloudless/agent-data.due    created together with the reboot; a request without it is discarded
    /run/cloudless-data-*            `move.IN_USE_FILE` and `record.FAILURE_FILE`, which last until the next boot
    <disk>/cloudless-data/id         proves that the right disk is mounted
    <disk>/cloudless-data/data/      the data, which is bind-mounted at the data directory
    <data>/moved                     visible only without that mount, and in the old copy; no agent starts beside it
    <data>.old/                      the old copy after the first move

The data directory keeps its path, so the paths in containers, settings and journals stay valid. The agent copies the
data at its first start after a boot, when no task, helper process or mount can be using it.
"""
