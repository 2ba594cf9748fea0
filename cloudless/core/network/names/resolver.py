"""How a task's resolver is set: as the host's, but asking the node's name server, and its own namespace first.

There is only this one server. musl asks all at once and believes the first, which might deny the cluster's names.
"""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.model import ContainerSettings, Dns

_HOSTS_LINE = re.compile(r"^[ \t]*hosts[ \t]*:([^#\n]*)", re.MULTILINE)


def build_resolver(name_server: str, domain: str, resolv_conf: str, host_name: str) -> Dns:
    """Return the settings for a task of the namespace with this domain, on a host with that resolv.conf and name."""
    search = [host_name.partition(".")[2]]
    options: list[str] = []
    for line in resolv_conf.splitlines():
        match re.split("[#;]", line)[0].split():
            case ["search" | "domain", *words] if words:
                search = words
            case ["options", *words]:
                options += words
    options = [option for option in options if option != "ndots:0"]  # musl would search no domain
    domains = dict.fromkeys(one for one in (domain, *search) if one.strip("."))
    return Dns(servers=(name_server,), search=tuple(domains), options=tuple(options))


def merge_resolvers(ours: Dns, container: ContainerSettings) -> Dns:
    """Return what a container gets: its manifest wins, and one with servers of its own gets nothing of ours.

    Docker's resolver passes a bare name on only while ndots is left at its own 0; the name server then does the search.
    """
    manifest = container.dns
    if manifest.servers:
        return manifest
    options = {option.partition(":")[0]: option for option in ours.options}
    if manifest.search:
        options.setdefault("ndots", "ndots:1")
    elif not container.host_network:
        options.pop("ndots", None)
    options |= {option.partition(":")[0]: option for option in manifest.options}
    search = (*manifest.search, ours.search[0]) if manifest.search else ours.search
    return replace(ours, search=search, options=tuple(options.values()))


def format_resolv_conf(resolver: Dns) -> str:
    """Return a task's resolv.conf."""
    lines = [*(("nameserver", one) for one in resolver.servers), ("search", *resolver.search)]
    lines += [("options", *resolver.options)] if resolver.options else []
    return "# Made by cloudless for this task.\n" + "".join(f"{' '.join(words)}\n" for words in lines)


def put_dns_first(nsswitch_conf: str) -> str:
    """Return an nsswitch.conf that asks DNS, and before systemd-resolved, which ignores a task's resolv.conf."""

    def rewrite(line: re.Match[str]) -> str:
        sources = re.findall(r"\[[^\]]*\]|[^\s\[]+", line[1])
        at = sources.index("resolve") if "resolve" in sources else len(sources)
        return line[0] if "dns" in sources[:at] else " ".join(["hosts:", *sources[:at], "dns", *sources[at:]])

    return _HOSTS_LINE.sub(rewrite, nsswitch_conf)
