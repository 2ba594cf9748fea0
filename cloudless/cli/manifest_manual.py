"""The reference of manifests, written from the table of fields.

`python -m cloudless.cli.manifest_manual > docs/reference/manifest.md`; a test compares the file with what this would
write.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator

from cloudless.core.manifest.reference import DURATION, GROUPS, Entry
from cloudless.core.manifest.text import written_defaults
from cloudless.core.manifest.unsupported import NOBODY, UNSUPPORTED

_INTRO = """\
# Manifest

```yaml
apiVersion: cloudless/v1     # or cloudless.io/v1
kind: Workload
metadata:
  name: web                  # 1 to 63 lower-case letters, digits, "-" or "."; DNS can find it
  namespace: default         # optional; defaults to -n, CLOUDLESS_NAMESPACE or the context
  labels: {app: web}
  annotations: {}
spec:
  command: ["python3", "-m", "http.server", "$(CLOUDLESS_PORT_HTTP)"]
  ports: [{name: http}]
  replicas: 3
```

`cloudless workload init` writes a first manifest for you.

All fields below belong to `spec`. Their names may be in camelCase or snake_case. Values in capitals may be written in
any case, and `IF_NOT_PRESENT` as `IfNotPresent`. An unknown field is refused with the closest known name, and all
errors in a file are reported together. A file may hold several documents: all are applied, or none. Files of
[other tools](../start/other-tools.md) have to be written anew.

- A *duration* is `500ms`, `30s`, `1m30s`, `5min`, `2h`, `1d`, `1w`, or a number of seconds.
- An *amount* is `128Mi`, `1.5GiB`, `512M`, `1gb`, or a number of MiB. `M` and `MB` are 10^6 bytes, `Mi` and `MiB` 2^20,
  in capitals or not. A number too large for MiB is bytes: from 4194304 on for memory, 67108864 for storage.
- *Cores* are `0.5` or `2`; *millicores* `500m`.

These names from Kubernetes work, too: `httpGet`, `tcpSocket`, `initialDelaySeconds`, `periodSeconds`, `timeoutSeconds`,
`readOnlyRootFilesystem`, `minReadySeconds` and `progressDeadlineSeconds`.

A change replaces the tasks, unless it only concerns `mode`, `replicas`, `priority`, `placement`, `rollout`, `lostAfter`
or `reconcile`.

What is applied at once may have 1 MiB, 200 documents and 20,000 values (keys and items), be nested 32 levels deep, and
take 2 s of processor time and 256 MiB of memory to read. A workload may have 256 variables, and 64 KiB in its image,
command, args, variables, probes and volumes together. `workload plan` shows at most 20,000 tasks at a time, and may
take 10 s.

A field marked **not yet** accepts only its default in this version.
"""


def write_manual() -> str:
    """Return the whole page."""
    return "\n".join([_INTRO, *_lines()])


def _lines() -> Iterator[str]:
    defaults = written_defaults()
    for title, entries in GROUPS:
        yield f"## {title}\n"
        yield "| field | what to write | default | meaning |"
        yield "|---|---|---|---|"
        for entry in entries:
            default = entry.default or _shown(defaults[entry.path])
            if entry.form == DURATION:
                default += "s"
            yield f"| `{entry.path}` | {entry.form} | {default} | {_marked(entry)} |"
        yield ""


def _shown(value: object) -> str:
    match value:
        case None | "" | [] | {}:
            return "none"
        case bool():
            return "true" if value else "false"
        case _:
            return str(value)


def _marked(entry: Entry) -> str:
    missing = UNSUPPORTED.get(entry.path)
    marks = []
    if missing == NOBODY:
        marks.append("**Not yet.**")
    elif missing:
        marks.append(f"**Not yet** with {', '.join(f'`{executor.value}`' for executor in missing)}.")
    return " ".join([entry.meaning, *marks])


if __name__ == "__main__":
    sys.stdout.write(write_manual())
