"""The domain of each namespace, which is the search domain of its tasks.

A namespace is always one label, so everything below its domain is its own. Otherwise the workload `example` of a
namespace `com.shop` would answer when a task of `shop` searches for `example.com`.
"""

from __future__ import annotations

from cloudless.core.naming.zone import SERVICES


def namespace_label(namespace: str) -> str:
    """Return the label that stands for this namespace and for nothing else: no name has an underscore."""
    return f"{namespace}_" if namespace == SERVICES else namespace.replace(".", "_")


def namespace_domain(domain: str, namespace: str) -> str:
    """Return the domain below which the namespace's workloads and aliases are."""
    return f"{namespace_label(namespace)}.{domain}"


def full_name(domain: str, namespace: str, name: str) -> str:
    """Return what a workload or an alias is called from any namespace."""
    return f"{name}.{namespace_domain(domain, namespace)}"
