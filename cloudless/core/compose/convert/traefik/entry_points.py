"""What a project's Traefik says in its command and variables: whom it serves, where, and behind which guards.

Routes are open to everybody, so whatever kept a router from that must be found here.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.ports import EVERYWHERE
from cloudless.core.compose.convert.traefik.labels import Options, is_true, read_names

_OPEN_TO_ALL = "a route is open to everybody"


class EntryPoints:
    """Of all `traefiks` of a project. Without any, nothing is known, and nothing is refused."""

    def __init__(self, traefiks: Sequence[Line]) -> None:
        settings = {key: line for traefik in traefiks for key, line in _read_settings(traefik)}
        switches = [line for key, line in settings.items() if key.endswith(".exposedbydefault")]
        self.serves_unlabelled = all(map(is_true, switches))
        self._ports = [port for traefik in traefiks for port in traefik["ports"]]
        self._has_own_network = bool(traefiks) and all(one["network_mode"].value != "host" for one in traefiks)
        self._options: dict[str, Options] = {}
        for key, line in settings.items():
            match key.split(".", 2):
                case ["entrypoints", name, option]:
                    self._options.setdefault(name, {})[option] = line

    def list_middlewares(self, router: Options) -> list[Line]:
        """Return the lists of middlewares that a router's entry points put before its own."""
        return [one["http.middlewares"] for one in self._choose(router) if "http.middlewares" in one]

    def list_ports(self, router: Options, protocol: str) -> list[Line]:
        """Return those of Traefik's `ports` that lead to a router."""
        addresses = (str(one["address"].value) for one in self._choose(router) if "address" in one)
        wanted = {one.rpartition(":")[2].removesuffix("/tcp") for one in addresses}
        suffix = "" if protocol == "tcp" else f"/{protocol}"
        ports = (one for one in self._ports if one.value.get("protocol", "tcp") == protocol)
        return [one for one in ports if f"{one.value['target']}{suffix}" in wanted]

    def require_open(self, router: Options) -> None:
        """Refuse what keeps a router from outsiders."""
        chosen, named = self._choose(router), router.get("entrypoints")
        for options in (one["http.tls.options"] for one in chosen if "http.tls.options" in one):
            options.refuse(f"is not supported: it may ask clients for certificates, and {_OPEN_TO_ALL}")
        hosts = [str(one["address"].value).rpartition(":")[0].strip("[]") for one in chosen if "address" in one]
        ports = self.list_ports(router, "tcp") if hosts else self._ports
        if any(port["host_ip"].value in EVERYWHERE for port in ports):
            return
        for port in ports:
            port["host_ip"].refuse(f"keeps sites to one address, but {_OPEN_TO_ALL}; if that will do, ignore this")
        if hosts and not ports and (self._has_own_network or not any(host in EVERYWHERE for host in hosts)):
            if named:
                named.refuse(f"names no published entry point, but {_OPEN_TO_ALL}; if that will do, ignore this")
            else:
                router["rule"].differ(f"had no entry point that is published, but {_OPEN_TO_ALL}")

    def _choose(self, router: Options) -> list[Options]:
        """Return the entry points of a router: all, if it names none."""
        names = read_names(router.get("entrypoints"))
        return [options for name, options in self._options.items() if not names or name in names]


def _read_settings(traefik: Line) -> Iterator[tuple[str, Line]]:
    """Yield each setting by a key like `entrypoints.web.address`, with a line that has its value."""
    for variable in traefik["environment"]:
        if variable.key.upper().startswith("TRAEFIK_"):
            yield variable.key.lower().removeprefix("traefik_").replace("_", "."), variable
    words = list(traefik["command"])
    for word, following in zip(words, (*(str(one.value) for one in words[1:]), "-"), strict=False):
        key, sign, value = str(word.value).partition("=")
        if key.startswith("--"):
            yield key[2:].lower(), word.having(value if sign else "true" if following.startswith("-") else following)
