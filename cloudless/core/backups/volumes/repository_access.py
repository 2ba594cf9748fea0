"""The location and credentials of one restic repository. These values are sent to agents, but are never stored."""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.core.model.unknown_fields import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class RepositoryAccess(Evolving):
    """Everything that restic needs to open a repository. `repr` omits the secrets."""

    location: str
    """The repository in restic's syntax, without credentials: `/PATH`, `s3:https://HOST/BUCKET/PATH`,
    `sftp://USER@HOST:PORT//PATH` (with one slash for a path in the home directory) or `rest:https://HOST:PORT/PATH`.
    """
    password: str = field(repr=False)
    marker_path: str = ""
    """For a directory: a file that exists only while the target is mounted."""
    s3_access_key_id: str = ""
    s3_secret_access_key: str = field(default="", repr=False)
    s3_session_token: str = field(default="", repr=False)
    s3_region: str = ""
    ssh_private_key: str = field(default="", repr=False)
    ssh_known_hosts: str = ""
    """The server's host keys, in the format of a known_hosts file. Other host keys are rejected."""
    rest_username: str = ""
    rest_password: str = field(default="", repr=False)
    ca_pem: str = ""
    """The certificates to trust for HTTPS. If empty, the host's certificate authorities are trusted."""
    relay_address: str = ""
    """For a repository on a node: the coordinator that accepts `rest_password` from the node `rest_username`."""
