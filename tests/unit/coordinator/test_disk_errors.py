"""A coordinator explains that its disk has failed."""

import errno
from unittest.mock import Mock

from cloudless.coordinator import main


def test_a_disk_error_is_reported_without_a_traceback(monkeypatch):
    for name in ("gc", "sys", "raise_open_files_limit", "stop_tracing", "report_fatal_error"):
        monkeypatch.setattr(main, name, Mock())
    monkeypatch.setattr(main, "read_coordinator_settings", Mock(side_effect=OSError(errno.EIO, "I/O error", "/data")))
    assert main.main(supervised=True) == 1
    (error,) = main.report_fatal_error.call_args.args
    assert error.message == "the coordinator cannot use its disk: [Errno 5] I/O error: '/data'"
