"""What every field of a manifest means, for people: form, unit and default.

A test compares the paths with what `text` writes, so that no field is without an entry and no entry without a field.
`[]` stands for each item of a list. The default of a field that stands alone comes from the model.
"""

from cloudless.core.manifest.reference.entry import DURATION, Entry
from cloudless.core.manifest.reference.isolation import CONTAINERS, SECURITY
from cloudless.core.manifest.reference.lifecycle import HEALTH, PROBES, ROLLOUT
from cloudless.core.manifest.reference.network import INGRESS, PORTS
from cloudless.core.manifest.reference.scheduling import HOW_MANY, RESOURCES, WHERE
from cloudless.core.manifest.reference.task import WHAT_RUNS

__all__ = ["DURATION", "ENTRIES", "GROUPS", "Entry"]

GROUPS: tuple[tuple[str, tuple[Entry, ...]], ...] = (
    ("What runs", WHAT_RUNS),
    ("Ports and names", PORTS),
    ("Ingress", INGRESS),
    ("Resources", RESOURCES),
    ("How many", HOW_MANY),
    ("Where", WHERE),
    ("Health and end", HEALTH),
    ("Probes (`livenessProbe` has the same fields)", PROBES),
    ("Rollout", ROLLOUT),
    ("Containers", CONTAINERS),
    ("Security", SECURITY),
)

ENTRIES: tuple[Entry, ...] = tuple(entry for _, entries in GROUPS for entry in entries)
