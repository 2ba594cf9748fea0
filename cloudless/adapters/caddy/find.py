"""Find a Caddy that is new enough, or say why each place has none.

    1 CLOUDLESS_CADDY_BIN                          refused -> error; an operator's choice is never replaced
    2 PATH                                         refused -> next
    3 the cache, beside that of etcd               refused -> next
    4 a known release, from its address or mirror  failed  -> HostNotReady, with all of the above

What is returned ran here just now and named its version.
"""

from __future__ import annotations

import os
import platform
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.caddy.fetch import fetch
from cloudless.adapters.caddy.releases import RELEASES, Release
from cloudless.errors import HostNotReady
from etcd import cache
from etcd.download import DownloadFailed
from etcd.progress import Report, say_nothing

VERSION_MIN = "2.11.2"
_ANSWER_S = 60.0
_CURE = (
    f"without internet, put Caddy {VERSION_MIN} or newer (caddyserver.com/download) at /usr/local/bin/caddy. "
    "HTTPS_PROXY names a proxy, CLOUDLESS_CADDY_RELEASE_URL a mirror, and CLOUDLESS_CADDY_BIN a Caddy of your own"
)
_CHOSEN_CURE = "correct CLOUDLESS_CADDY_BIN, or unset it: then a Caddy is found or fetched"


def find_caddy(
    environ: Mapping[str, str] = os.environ, report: Report = say_nothing, releases: Sequence[Release] = RELEASES
) -> Path:
    """Return the first program that is fit. Raises HostNotReady. Blocks: minutes when it fetches."""
    if chosen := environ.get("CLOUDLESS_CADDY_BIN"):
        if refusal := _find_refusal(Path(chosen)):
            raise HostNotReady(refusal, hint=_CHOSEN_CURE)
        return Path(chosen).absolute()
    refusals: list[str] = []
    for places in (_installed(environ), _fetched(environ, report, releases, refusals)):
        for path in places:
            if not (refusal := _find_refusal(path)):
                return path.absolute()
            refusals.append(refusal)
    raise HostNotReady("there is no Caddy to run: " + "; ".join(dict.fromkeys(refusals)), hint=_CURE)


def _installed(environ: Mapping[str, str]) -> Iterator[Path]:
    if on_path := shutil.which("caddy", path=environ.get("PATH")):
        yield Path(on_path)
    roots = [] if environ.get("XDG_CACHE_HOME") else [cache.SYSTEM_ROOT]
    with suppress(cache.CacheUnavailable):
        roots.append(cache.default_root(environ))
    for root in roots:
        with suppress(OSError):
            cached = root.with_name("caddy").glob("*/caddy")
            yield from sorted(cached, key=lambda path: _numbers(path.parent.name), reverse=True)


def _fetched(
    environ: Mapping[str, str], report: Report, releases: Sequence[Release], refusals: list[str]
) -> Iterator[Path]:
    fitting = [release for release in releases if platform.machine() in release.machines]
    if not fitting:
        refusals.append(f"no release is known for {platform.machine()}")
    for release in fitting:
        try:
            root = cache.root_to_write(environ).with_name("caddy")
            yield fetch(release, root, environ.get("CLOUDLESS_CADDY_RELEASE_URL", ""), report)
        except (DownloadFailed, cache.CacheUnavailable) as error:
            refusals.append(str(error))


def _find_refusal(path: Path) -> str:
    try:
        ran = subprocess.run([path.absolute(), "version"], capture_output=True, timeout=_ANSWER_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"{path} does not run: {getattr(error, 'strerror', 'it gives no answer')}"
    said = re.match(r"v?(\d+\.\d+\.\d+)", ran.stdout.decode(errors="replace"))
    if said is None:
        return f"{path} names no version of Caddy"
    return f"{path} is Caddy {said[1]}, older than {VERSION_MIN}" if _numbers(said[1]) < _numbers(VERSION_MIN) else ""


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
