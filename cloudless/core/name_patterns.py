"""The valid names of objects. No name contains `/`, so each is one component of an etcd key."""

import re

NAME_PATTERN = re.compile(r"[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?")
"""Valid names of nodes, coordinators, namespaces and workloads.

A name is a DNS label that may also contain dots. It is at most 63 characters long.
"""

PLAIN_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
"""Valid names of claims, folders and networks."""
PLAIN_NAME_DESCRIPTION = (
    "a name of 1 to 63 lowercase letters, digits or '-' that starts and ends with a letter or digit"
)

SECRET_PATTERN = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}")
"""Valid names of secrets. The names are used as file names, and many look like environment variables."""

REQUEST_ID_PATTERN = re.compile(r"[A-Za-z0-9._-]{1,128}")

_HOSTNAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
VOLUME_HOSTNAMES_MAX = 16
"""The number of replicas whose names one volume records. Every backup in a repository's record repeats them."""


def is_hostname(text: str) -> bool:
    return _HOSTNAME.fullmatch(text) is not None
