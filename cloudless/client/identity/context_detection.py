"""Find the saved CLI context for a coordinator address. This lets `-c ADDRESS` use the credentials of the matching
cluster.
"""

from __future__ import annotations

import os

from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.client.identity.contexts import ContextConfig, ContextFile
from cloudless.client.transport.connection_diagnosis import probe_addresses
from cloudless.client.transport.seed_resolution import find_addresses
from cloudless.core.cluster.seeds.common_ports import list_fallback_addresses
from cloudless.errors import CloudlessError


def detect_context(file: ContextFile, config: ContextConfig, seeds: tuple[str, ...]) -> str | None:
    """Return the saved context that matches the coordinators at `seeds`, or None. A context matches if its CA signed
    the coordinators' certificates.

    The current context is checked first. This only selects which credentials to try; the subsequent connection
    authenticates the cluster.
    """
    if name := _match_context(file, config, seeds):
        return name
    fallbacks = list_fallback_addresses(seeds)
    return _match_context(file, config, fallbacks) if fallbacks else None


def _match_context(file: ContextFile, config: ContextConfig, seeds: tuple[str, ...]) -> str | None:
    roots = {}
    for name in sorted(config.contexts, key=lambda name: (name != config.current, name)):
        try:
            credentials = IdentityDir(file.identity_path(name)).load()
        except CloudlessError:
            continue
        if credentials is not None:
            roots[name] = credentials.roots_pem
    if not roots:
        return None
    try:
        results = probe_addresses(find_addresses(seeds, os.environ), first=True)
    except CloudlessError:
        return None  # the subsequent request reports the error
    return next((name for name in roots if any(result.is_signed_by(roots[name]) for result in results.values())), None)
