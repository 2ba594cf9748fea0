"""The doctor's manual, written from the table of findings.

`python -m cloudless.cli.doctor.manual > docs/reference/doctor.md`
A test compares the file with what this would write, so that no finding is without its page and no page without finding.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator

from cloudless.core.diagnosis import GROUPS, Kind

_INTRO = """\
# Cluster doctor

```sh
cloudless cluster doctor                                # the cluster and this host
cloudless cluster doctor --data-dir /var/lib/cloudless  # a data directory, even if nothing runs
cloudless cluster doctor --preflight coordinator        # can one start here? (or: agent)
cloudless cluster debug                                 # an archive for whoever helps you
```

The doctor changes nothing and needs no quorum. `trouble` means that something fails now or data are at risk; the exit
code is then 1. A `warning` becomes trouble with time or after one more failure; with `--strict` it sets the exit code,
too. A `note` is good to know.

`--preflight` checks settings, ports, names, etcd and disk. It also asks the coordinators to join whether they are
healthy, and whether version, clock and id fit.

`cluster debug` collects status, events, metrics, settings and findings, with `--data-dir` also logs. Secrets are
removed, stored objects are never included. Still, read it before you pass it on.

## Space in etcd

From 90 % of etcd's quota on (`CLOUDLESS_ETCD_QUOTA_MB`, default 2048) users' writes are refused with `no-space`;
deleting, cordoning, draining and renewing certificates still work. When etcd itself is full (alarm NOSPACE), only
deleting does: a workload's tasks then end at once, without a report.

The leader compacts and defragments by itself. `cloudless cluster maintenance run` does so at once, even without a
leader; `cloudless cluster maintenance status` shows each member's usage. To raise the quota, restart all coordinators
one by one.

## Findings

The doctor fills in the words in capitals.

"""
_NAME = re.compile(r"\{(\w+)\}")


def write_manual() -> str:
    """Return the text of docs/reference/doctor.md."""
    return _INTRO + "\n".join(_groups())


def _groups() -> Iterator[str]:
    for title, kinds in GROUPS:
        yield f"### {title}\n"
        for kind in kinds:
            yield from _lines(kind)
        yield ""


def _lines(kind: Kind) -> Iterator[str]:
    yield f"- **{_shown(kind.says)}** (`{kind.code}`, {kind.severity.value})" + (f": {kind.why}" if kind.why else "")
    yield f"  Cure: {_shown(kind.cure)}."


def _shown(text: str) -> str:
    return _NAME.sub(lambda match: match[1].upper(), text)


if __name__ == "__main__":
    sys.stdout.write(write_manual())
