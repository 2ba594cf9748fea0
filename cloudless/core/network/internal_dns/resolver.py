"""Build the DNS resolver configuration of a task.

The configuration is based on the host's, but it uses the node's name server and searches the task's namespace first. No
other server is listed, because musl queries all servers in parallel and accepts the first response, which could be
NXDOMAIN for a cluster name.
"""

from __future__ import annotations

import re

from cloudless.core.model import ContainerSettings, Dns

_HOSTS_LINE = re.compile(r"^[ \t]*hosts[ \t]*:([^#\n]*)", re.MULTILINE)


def build_resolver(name_server: str, domain: str, resolv_conf: str, host_name: str) -> Dns:
    """Return a task's DNS resolver settings. The settings depend on the domain of the task's namespace, the host's
    resolv.conf and the host name.
    """
    search = [host_name.partition(".")[2]]
    options: list[str] = []
    for line in resolv_conf.splitlines():
        match re.split("[#;]", line)[0].split():
            case ["search" | "domain", *values] if values:
                search = values
            case ["options", *values]:
                options += values
    options = [option for option in options if option != "ndots:0"]  # musl would skip the search domains
    domains = dict.fromkeys(name for name in (domain, *search) if name.strip("."))
    return Dns(servers=(name_server,), search=tuple(domains), options=tuple(options))


def merge_resolvers(ours: Dns, container: ContainerSettings) -> Dns:
    """Merge the cluster's resolver settings with the DNS settings in a container's manifest.

    The manifest takes precedence, unless it sets `cluster_first`. If it lists its own servers, the cluster's settings
    are not used at all. Docker's resolver forwards an unqualified name only while ndots has Docker's default of 0. In
    that case the name server applies the search domains.

    With `cluster_first`, the manifest's servers follow the name server, which refuses queries for other names. This
    needs Docker's resolver, which tries the servers in order, so it does not work with host networking.
    """
    manifest = container.dns
    is_cluster_first = manifest.cluster_first and not container.host_network
    if manifest.servers and not is_cluster_first:
        return manifest
    options = {option.partition(":")[0]: option for option in ours.options}
    if manifest.search and not is_cluster_first:
        options.setdefault("ndots", "ndots:1")
    elif not container.host_network:
        options.pop("ndots", None)
    options |= {option.partition(":")[0]: option for option in manifest.options}
    # Docker adds `ndots:0` itself, but some versions stop forwarding unqualified names if the option is explicit.
    if options.get("ndots") == "ndots:0" and not container.host_network:
        del options["ndots"]
    search = (*manifest.search, ours.search[0]) if manifest.search else ours.search
    return Dns(servers=(*ours.servers, *manifest.servers), search=search, options=tuple(options.values()))


def format_resolv_conf(resolver: Dns) -> str:
    """Format a task's name servers, search domains and resolver options as the content of a resolv.conf file."""
    lines = [*(("nameserver", server) for server in resolver.servers), ("search", *resolver.search)]
    lines += [("options", *resolver.options)] if resolver.options else []
    return "# Made by cloudless for this task.\n" + "".join(f"{' '.join(fields)}\n" for fields in lines)


def put_dns_first(nsswitch_conf: str) -> str:
    """Rewrite an nsswitch.conf so that DNS is queried before systemd-resolved. This is necessary because
    systemd-resolved ignores a task's resolv.conf.
    """

    def rewrite(line: re.Match[str]) -> str:
        sources = re.findall(r"\[[^\]]*\]|[^\s\[]+", line[1])
        at = sources.index("resolve") if "resolve" in sources else len(sources)
        return line[0] if "dns" in sources[:at] else " ".join(["hosts:", *sources[:at], "dns", *sources[at:]])

    return _HOSTS_LINE.sub(rewrite, nsswitch_conf)
