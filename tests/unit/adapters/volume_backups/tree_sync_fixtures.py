"""The setup that `test_tree_sync` shares with other test modules."""

import os
import stat
import time

from cloudless.adapters.volume_backups.clock_steps import CLOCK_REALTIME_COARSE
from cloudless.adapters.volume_backups.file_sync import ContentSync
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.adapters.volume_backups.tree_sync import TreeSync


def wait_for_clock_tick():
    now_ns = time.time_ns()
    while time.clock_gettime_ns(CLOCK_REALTIME_COARSE) <= now_ns:
        os.sched_yield()


class Volume:
    def __init__(self, root):
        self.source, self.copy = root / "source", root / "staging/volume"
        self.source.mkdir()
        self.copy.parent.mkdir()
        self.on_step = lambda: None
        space, advance = StagingSpace(root, 0), lambda _: self.on_step()
        self.sync = TreeSync(self.copy.parent, space, advance, ContentSync(space, advance, reflinks=False))

    def copy_live(self):
        wait_for_clock_tick()
        self.sync.run(self.source, live=True)

    def copy_frozen(self):
        self.on_step = lambda: None
        self.sync.run(self.source, live=False)
        self.sync.finish()


def list_files(top, is_kind=stat.S_ISREG):
    paths = (os.path.join(parent, name) for parent, _, names in os.walk(top) for name in (".", *names))
    statuses = {os.path.relpath(path, top): os.lstat(path) for path in paths}
    return {path: (s.st_nlink, s.st_mtime_ns) for path, s in statuses.items() if is_kind(s.st_mode)}
