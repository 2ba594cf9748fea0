"""Generate the `cluster doctor` reference page from the catalog of findings."""

from __future__ import annotations

import re
from collections.abc import Iterator

from cloudless.core.monitoring.doctor import GROUPS, FindingTemplate

_INTRO = """\
# Cluster doctor

```sh
cloudless doctor                                        # check the cluster and this host
cloudless cluster doctor --data-dir /var/lib/cloudless  # check a data directory, even if nothing is running
cloudless cluster doctor --preflight coordinator        # check whether a coordinator (or agent) can start here
cloudless cluster debug                                 # create an archive to attach to a support request
```

The `cluster doctor` command, or `cloudless doctor` for short, reports problems and how to fix them. It does not change
anything, and it works without a quorum. Its findings include every [cluster problem](problems.md) that
`cloudless status` shows, and the results of additional checks of the coordinators and of this host. Each finding
has one of three severities:

- `trouble` means that something is failing now or that data is at risk. The command exits with code 1.
- `warning` means that the problem will cause a failure later, or that one more fault would cause a failure. With
  `--strict`, the command also exits with code 1 for warnings.
- `note` is informational and does not affect the exit code.

Some problems that `cloudless status` rates as `critical` or `error`, such as a failing workload or an offline node,
count as warnings for the exit code and in the JSON output. The text output shows them with the same severity as
`cloudless status`. It also lists consequences under their cause, and silenced problems last. A silence does not change
the exit code. The text shows `trouble` as `error` or `critical`, and includes the problem ID that
`cloudless problem silence` accepts. Its summary counts a cause and its consequences as one entry.

With `--preflight`, the command checks the settings, ports, host names, etcd binary and disk for a new coordinator or
agent. It also checks that the existing coordinators are healthy, and that the version, clock and ID of the new node
are compatible with the cluster.

The `cluster debug` command collects the cluster status, events, metrics, settings and findings in an archive. With
`--data-dir`, it also includes logs. Secrets are redacted and stored objects are never included, but you should still
review the archive before you share it.

## Space in etcd

When etcd reaches 90% of its quota (`CLOUDLESS_ETCD_QUOTA_MB`, default 2048), writes from users are rejected with the
error `no-space`. You can still delete objects, cordon and drain nodes, and renew certificates. When etcd is completely
full (alarm NOSPACE), you can only delete objects. In that state, the tasks of a deleted workload stop immediately, and
their final status is not recorded.

The leader compacts and defragments etcd automatically. To do this immediately, run `cloudless cluster maintenance run`,
which works even without a leader. To see how much space each member uses, run `cloudless cluster maintenance status`.
To raise the quota, change the setting on all coordinators and restart them one at a time.

## Findings

Each entry shows the message, the ID and severity of the finding, and the fix. Uppercase words such as NAME and COUNT
are placeholders that the doctor replaces with actual values. A finding that comes from a cluster problem shows that
problem's message instead, and `-o json` includes the problem's ID as `problemId`.

"""
_PLACEHOLDER = re.compile(r"\{(\w+)\}")
_PLACEHOLDER_LABELS = {
    "away": "COUNT",
    "behind": "COUNT",
    "cordoned": "COUNT",
    "direction": "ahead of or behind",
    "expected": "EXPECTED_ID",
    "fewer": "N-1",
    "hours": "DURATION",
    "living": "COUNT",
    "missing": "COORDINATORS",
    "offset": "DURATION",
    "others": "OTHER_VERSIONS",
    "staleness": "DURATION",
    "subject": "NAME",
    "voters": "N",
    "wanted": "REQUIRED_VALUE",
    "what": "PROGRAM",
    "words": "MESSAGE",
    "writer": "NEWER_VERSION",
}
"""The labels for placeholders whose own names would be hard to read in a sentence."""


def write_manual() -> str:
    """Return the text of docs/reference/doctor.md."""
    return _INTRO + "\n".join(_format_groups())


def _format_groups() -> Iterator[str]:
    for title, kinds in GROUPS:
        yield f"### {title}\n"
        for kind in kinds:
            yield from _format_finding(kind)
        yield ""


def _format_finding(kind: FindingTemplate) -> Iterator[str]:
    message = _capitalize(_label_placeholders(kind.says))
    yield f"- **{message}** (ID `{kind.code}`, severity `{kind.severity.value}`). {kind.why}".rstrip()
    fix = (
        "run `cloudless cluster doctor` to see the fix for the specific problem" if kind.cure == "{hint}" else kind.cure
    )
    yield f"  Fix: {_capitalize(_label_placeholders(fix))}."


def _label_placeholders(text: str) -> str:
    return _PLACEHOLDER.sub(lambda match: _PLACEHOLDER_LABELS.get(match[1], match[1].upper()), text)


def _capitalize(text: str) -> str:
    """Capitalize the first letter of a sentence, unless the sentence starts with the name "etcd"."""
    return text if text.startswith("etcd") else text[:1].upper() + text[1:]
