"""Releases with a typo in a writable mounted file. The site must return without a command."""

from __future__ import annotations

import time

from tests.faults.apps.application import retry
from tests.faults.apps.project import Project
from tests.faults.apps.quick_start import replace_text

RECOVERY_S_MAX = 120
_RELEASE_FAILED = 10
_TYPOS = {
    "Apache exits": ("ServerTokens", "ServerTokns"),
    "every page fails": ("auto_prepend_file none", "auto_prepend_file nome"),
}


def release_typos(project: Project) -> None:
    path = project.directory / "site.conf"
    for effect, (correct, misspelled) in _TYPOS.items():
        database = project.list_processes("db")
        replace_text(path, correct, misspelled)
        started_s = time.monotonic()
        output = project.run("up", exit_code=_RELEASE_FAILED)
        retry(lambda: project.request("GET", "/"))
        recovery_s = time.monotonic() - started_s
        print(f"    {project.name}: {effect}; the site was back {recovery_s:.0f} s after `up` began", flush=True)
        assert recovery_s <= RECOVERY_S_MAX, f"{effect}: the site was back after {recovery_s:.0f} s"
        assert "is running again" in output, f"{effect}: the release was not rolled back completely"
        assert project.list_processes("db") == database, f"{effect}: the database was restarted"
        replace_text(path, misspelled, correct)
    project.run("up")
