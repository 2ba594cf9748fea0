"""The names of a service: those by which others find it, and the one that its container has for itself."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line

_LABEL = re.compile(r"(?!\d+$|localhost$)[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9])?")
_TEMPLATE = re.compile(r"\{\{[^}]*\.(Service|Node|Task)\.")
_NO_TEMPLATES = "is a template of Swarm, which is not filled in; a task has CLOUDLESS_TASK_ID and CLOUDLESS_SLOT"


def convert_names(drafts: Mapping[str, Draft]) -> None:
    """Give the services their aliases and host names; all else of them is converted."""
    named = [draft for draft in drafts.values() if not draft.spec.get("hostNetwork")]
    for draft in named:
        _add_alias(draft, draft.service.key, drafts)
        aliases = (alias for network in draft["networks"] for alias in network["aliases"])
        for line in filter(None, (draft["container_name"], *aliases)):
            _add_alias(draft, line.value, drafts, line)
    for link in (link for draft in drafts.values() for link in draft["links"]):
        service, _, alias = link.value.partition(":")
        if alias and service in drafts:
            _add_alias(drafts[service], alias, drafts, link)
        link.honour(f"{alias or service} is a name of {service}")
    for draft in named:
        _add_hostname(draft, drafts)
        _lead_to_itself(draft)


def refuse_templates(draft: Draft) -> None:
    """Refuse what Swarm would fill in for each task."""
    for line in (draft["hostname"], *draft["environment"]):
        if _TEMPLATE.search(str(line.value)):
            line.refuse(_NO_TEMPLATES)


def list_words(draft: Draft) -> Iterator[str]:
    """Yield the texts of a service in which it may name hosts."""
    lines = (*draft["entrypoint"], *draft["command"], *draft["environment"])
    yield from (line.value for line in lines if isinstance(line.value, str))


def _add_alias(draft: Draft, alias: str, drafts: Mapping[str, Draft], *lines: Line) -> None:
    if "." in alias:
        users = [service for service, one in drafts.items() if one is not draft and _calls(one, alias)]
        words = f"{alias} is no name in the cluster, where names have no dots"
        for line in lines:
            if users:
                line.refuse(f"{words}: let {', '.join(users)} call it {draft.name}")
            line.differ(f"{words}: others have to call it {draft.name}")
    elif alias.lower() != draft.name:
        draft.add("aliases", alias.lower(), *lines)
    for line in lines:
        line.honour("is its name anyway")


def _add_hostname(draft: Draft, drafts: Mapping[str, Draft]) -> None:
    """Docker lets others find a container by its host name. Several may have the same, which an alias may not."""
    name = str(draft["hostname"].value or "").lower()
    others = (one for one in drafts.values() if one is not draft)
    taken = {str(its).lower() for one in others for its in (*_list_names(one), one["hostname"].value)}
    if _LABEL.fullmatch(name) and name not in taken:
        _add_alias(draft, name, drafts)


def _lead_to_itself(draft: Draft) -> None:
    """Make a name by which a container calls itself its host name.

    Else it stands for the service's address: that leads only to ready tasks, and nothing can listen on it. Replicas
    keep names of their own, unless their check could never pass.
    """
    if draft["hostname"]:
        return
    check = " ".join(draft.spec.get("readinessProbe", {}).get("exec", {}).get("command", ()))
    is_single = draft.spec.get("replicas", 1) == 1 and "mode" not in draft.spec
    names = (draft.service.key, *_list_names(draft))
    in_check = (name for name in names if re.search(rf"(?:(?<![\w./-])|//){re.escape(name)}(?![\w.-])", check))
    if own := next(in_check, "") or next((name for name in names if is_single and _calls(draft, name)), ""):
        draft.put("hostname", own)


def _list_names(draft: Draft) -> tuple[str, ...]:
    return (draft.name, *draft.spec.get("aliases", ()))


def _calls(draft: Draft, name: str) -> bool:
    """Return whether a service's command or variables have the name as that of a host: in a URL, or with a port."""
    host = re.escape(name)
    pattern = re.compile(rf"(?://|@){host}(?![\w.-]|:\D)|(?<![\w./-]){host}:\d+(?![\w.])")
    return any(map(pattern.search, list_words(draft)))
