"""Generate the list of benchmark results in README.md."""

from __future__ import annotations

import re
import textwrap

from tests.bench.docs import WIDTH, format_quantity
from tests.bench.results import Result, section_name

_START = "<!-- `scripts/bench --write-docs` generates this list. -->\n"
_END = "<!-- End of the generated list. -->\n"
_HEADLINES = (
    (
        "deploy",
        "After a one-line change, `cloudless compose up -d --build` has three services on a 450 MB base image serving "
        "the new code in {change_medium_cloudless}. Docker Compose needs {change_medium_compose} on one host. With a "
        "2 GB base image, cloudless needs {change_large_cloudless}.",
    ),
    ("peers", "Three nodes start 100 containers in {many_100}. Docker Swarm needs {many_100_swarm}."),
    (
        "peers",
        "cloudless and etcd each elect a leader. When the cloudless leader is killed, a command completes {failover} "
        "later. When the etcd leader is killed, a command completes {raft_failover} later. Docker Swarm needs "
        "{failover_swarm} after its leader is killed.",
    ),
    ("peers", "`cloudless workload list` takes {list}. Swarm's CLI is faster and takes {list_swarm}."),
    (
        "peers",
        "With 100 containers on three nodes, a coordinator uses {coordinator_memory} of memory, its etcd member uses "
        "{etcd_memory}, and an agent uses {agent_memory}. The Docker daemon uses {dockerd_memory} with cloudless and "
        "{dockerd_memory_swarm} with Swarm, which needs no other processes.",
    ),
)


def update_readme(readme: str, result: Result) -> str:
    """Return the README with a list item for each headline whose figures were measured."""
    sections, items = result["sections"], []
    for name, template in _HEADLINES:
        figures = (figure for key in sections if section_name(key) == name for figure in sections[key]["figures"])
        values = {figure["name"]: format_quantity(figure["median"], figure["unit"]) for figure in figures}
        if values.keys() >= set(re.findall(r"\{(\w+)\}", template)):
            text = f"- {template.format_map(values)}"
            items.append(textwrap.fill(text, WIDTH, subsequent_indent="  ", break_on_hyphens=False) + "\n")
    before, _, rest = readme.partition(_START)
    return f"{before}{_START}\n{''.join(items)}\n{_END}{rest[rest.index(_END) + len(_END) :]}"
