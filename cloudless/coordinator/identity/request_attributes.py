"""Extract the request attributes that are needed for authorization. These are the request's namespaces and the node on
whose behalf the request is made.

Each RPC declares the source of its attributes with `option (access)` in `protos/`. A request that is too malformed to
inspect yields no attributes, and its handler reports the error.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cloudless.coordinator.identity.request_attribute_table import ATTRIBUTE_SOURCES
from cloudless.coordinator.workers.manifest_cache import find_cached_manifests
from cloudless.core.identity.authorization import NO_FACTS, RequestFacts


def find_facts(method: str, request: Any) -> RequestFacts:
    """Return the attributes needed to authorize a request or a single stream message."""
    source = ATTRIBUTE_SOURCES.get(method)
    return _EXTRACTORS[source](request) if source is not None else NO_FACTS


def _member(request: Any) -> RequestFacts:
    return RequestFacts(speaks_for=(request.coordinator_id,))


def _node(request: Any) -> RequestFacts:
    return RequestFacts(speaks_for=(request.node_id,))


def _session(message: Any) -> RequestFacts:
    match message.WhichOneof("body"):
        case "hello":
            return RequestFacts(speaks_for=(message.hello.info.id,))
        case "reports":
            return RequestFacts(speaks_for=tuple(report.node_id for report in message.reports.reports))
        case _:
            return NO_FACTS


def _single_namespace(request: Any) -> RequestFacts:
    return RequestFacts(namespaces=(request.namespace or "default",))


def _optional_namespace(request: Any) -> RequestFacts:
    return RequestFacts(namespaces=(request.namespace,) if request.namespace else None)


def _push(message: Any) -> RequestFacts:
    return _single_namespace(message.begin) if message.HasField("begin") else NO_FACTS


def _usage(request: Any) -> RequestFacts:
    return _single_namespace(request) if request.workload else _optional_namespace(request)


def _manifest(request: Any) -> RequestFacts:
    manifests = find_cached_manifests(request.manifest)
    # A manifest that has not been parsed may refer to any namespace.
    return RequestFacts(namespaces=None if manifests is None else tuple(manifest.namespace for manifest in manifests))


def _import(request: Any) -> RequestFacts:
    """Return the authorization attributes for one message in a volume import stream. An archive chunk has no
    attributes; any other message is authorized by its namespace.

    This is safe because the handler rejects a first message that contains a chunk.
    """
    return NO_FACTS if request.WhichOneof("body") else _single_namespace(request)


def _logs(request: Any) -> RequestFacts:
    """A task ID does not identify a namespace. The handler reports tasks in other namespaces as not found."""
    return NO_FACTS if request.task_id else _single_namespace(request)


def _request_log(request: Any) -> RequestFacts:
    """The handler limits `all_namespaces` to the caller's namespaces."""
    return NO_FACTS if request.all_namespaces else _single_namespace(request)


def _own_namespaces(request: Any) -> RequestFacts:
    """Without a namespace, the handler selects the caller's namespaces."""
    return _single_namespace(request) if request.namespace else NO_FACTS


_EXTRACTORS: dict[str, Callable[[Any], RequestFacts]] = {
    "FIELD_OR_DEFAULT": _single_namespace,
    "FIELD_OR_ALL": _optional_namespace,
    "FIELD_OR_OWN": _own_namespaces,
    "MANIFEST": _manifest,
    "CHECKED_BY_HANDLER": lambda _: NO_FACTS,
    "ARTIFACT_PUSH": _push,
    "VOLUME_IMPORT": _import,
    "TASK_LOGS": _logs,
    "TASK_USAGE": _usage,
    "REQUEST_LOG": _request_log,
    "NODE_ID": _node,
    "COORDINATOR_ID": _member,
    "AGENT_SESSION": _session,
}
"""The function for each value of the options `namespaces` and `own_id`."""
MANIFESTS = frozenset(method for method, source in ATTRIBUTE_SOURCES.items() if source == "MANIFEST")
"""Methods whose namespaces are in a manifest, which must be parsed before `find_facts` is called."""
