"""Validate backup targets, and build the location, credentials and password of their repositories."""

from __future__ import annotations

import hmac
import re
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, field
from enum import StrEnum

from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.core.model import BackupTargetRecord
from cloudless.errors import FieldViolation, InvalidSpec

MARKER_FILE = ".cloudless-backup-target"
"""Exists in a directory target, but not in the empty mount point of an unmounted target."""
URL_LENGTH_MAX = 512
VALUE_LENGTH_MAX = 16_384

_HOST = r"(?:[A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:]+\])"
_PATH = r"(?:/[A-Za-z0-9._~+=,-]+)*"
_S3 = re.compile(rf"s3://[A-Za-z0-9][A-Za-z0-9._-]*{_PATH}")
_SFTP = re.compile(
    rf"sftp://(?P<user>\w[\w.-]*)@(?P<host>{_HOST})(?::(?P<port>[0-9]{{1,5}}))?/?(?P<path>{_PATH})", re.ASCII
)
_ENDPOINT = re.compile(rf"https?://{_HOST}(?::[0-9]{{1,5}})?/?")
_REGION = re.compile(r"[A-Za-z0-9_-]{0,63}")


class VersionAccess(StrEnum):
    """What the credentials of an S3 target can do to the earlier versions of a file. The values are stored."""

    UNVERSIONED = "unversioned"
    DELETE = "delete"
    KEEP = "keep"


@dataclass(frozen=True, slots=True, kw_only=True)
class TargetCredentials:
    s3_access_key_id: str = ""
    s3_secret_access_key: str = field(default="", repr=False)
    s3_session_token: str = field(default="", repr=False)
    ssh_private_key: str = field(default="", repr=False)


def parse_url(text: str) -> str:
    """Return the canonical form of a target's URL. The error does not quote the URL, which may contain a password."""
    url = text.removeprefix("file://").rstrip("/")
    sftp = _SFTP.fullmatch(url)
    is_sftp = sftp is not None and sftp["path"] and 0 < int(sftp["port"] or 22) < 65536
    is_plain = len(url) <= URL_LENGTH_MAX and url.isprintable() and not {".", ".."} & set(url.split("/"))
    if is_plain and (url.startswith("/") or _S3.fullmatch(url) or is_sftp):
        return url
    forms = "s3://BUCKET/PREFIX, sftp://USER@HOST[:PORT]/PATH or the absolute path of a directory"
    raise InvalidSpec([FieldViolation("url", f"must be {forms}, without a password, a query or '..'")])


def parse_target(url: str, environment: Mapping[str, str]) -> tuple[BackupTargetRecord, TargetCredentials]:
    """Describe an unnamed target. The settings of an S3 target are taken from the standard AWS variables."""
    url = parse_url(url)
    aws = environment if is_s3(url) else {}
    target = BackupTargetRecord(
        name="",
        url=url,
        s3_endpoint=aws.get("AWS_ENDPOINT_URL_S3") or aws.get("AWS_ENDPOINT_URL", ""),
        s3_region=aws.get("AWS_REGION") or aws.get("AWS_DEFAULT_REGION", ""),
    )
    return target, TargetCredentials(
        s3_access_key_id=aws.get("AWS_ACCESS_KEY_ID", ""),
        s3_secret_access_key=aws.get("AWS_SECRET_ACCESS_KEY", ""),
        s3_session_token=aws.get("AWS_SESSION_TOKEN", ""),
    )


def is_s3(url: str) -> bool:
    return url.startswith("s3://")


def is_directory(url: str) -> bool:
    return url.startswith("/")


def has_same_address(first: BackupTargetRecord, second: BackupTargetRecord) -> bool:
    return (first.url, first.s3_endpoint.rstrip("/")) == (second.url, second.s3_endpoint.rstrip("/"))


def format_address(target: BackupTargetRecord) -> str:
    return f"{target.url} at {target.s3_endpoint}" if target.s3_endpoint else target.url


def overlaps(first: BackupTargetRecord, second: BackupTargetRecord) -> bool:
    shorter, longer = sorted((f"{first.url}/", f"{second.url}/"), key=len)
    return first.s3_endpoint == second.s3_endpoint and longer.startswith(shorter)


def find_ssh_server(url: str) -> tuple[str, int] | None:
    """Return the host and port of an SFTP target, or None for another kind of target."""
    sftp = _SFTP.fullmatch(url)
    return (sftp["host"].strip("[]"), int(sftp["port"] or 22)) if sftp else None


def validate_target(
    target: BackupTargetRecord, credentials: TargetCredentials, pruning: TargetCredentials | None = None
) -> list[FieldViolation]:
    problems = [
        *_validate_credentials(target.url, "credentials", credentials),
        *(_validate_credentials(target.url, "pruning_credentials", pruning) if pruning else ()),
        *_validate_text("ssh_known_hosts", target.ssh_known_hosts),
        *_validate_text("ca_pem", target.ca_pem),
    ]
    if (target.s3_endpoint or target.s3_region) and not is_s3(target.url):
        problems.append(FieldViolation("s3_endpoint", "an endpoint and a region apply only to an s3:// target"))
    if target.s3_endpoint and (len(target.s3_endpoint) > URL_LENGTH_MAX or not _ENDPOINT.fullmatch(target.s3_endpoint)):
        problems.append(FieldViolation("s3_endpoint", "must be https://HOST[:PORT] or http://HOST[:PORT]"))
    if not _REGION.fullmatch(target.s3_region):
        problems.append(FieldViolation("s3_region", "must be the name of a region, such as eu-central-1"))
    if target.append_only and is_directory(target.url):
        problems.append(FieldViolation("append_only", "is not supported for a directory, which every host can modify"))
    if pruning == credentials:
        problems.append(FieldViolation("pruning_credentials", "must differ from the credentials that agents receive"))
    return problems


def _validate_credentials(url: str, name: str, credentials: TargetCredentials) -> Iterator[FieldViolation]:
    if is_s3(url) and not (credentials.s3_access_key_id and credentials.s3_secret_access_key):
        yield FieldViolation(name, "an S3 target requires an access key ID and a secret access key")
    if find_ssh_server(url) and "PRIVATE KEY" not in credentials.ssh_private_key:
        yield FieldViolation(name, "an SFTP target requires an SSH private key")
    yield from _validate_text(name, "".join(asdict(credentials).values()))


def _validate_text(name: str, text: str) -> Iterator[FieldViolation]:
    if len(text) > VALUE_LENGTH_MAX or "\0" in text:
        yield FieldViolation(name, f"must be text of at most {VALUE_LENGTH_MAX} characters")


def derive_password(recovery_key: str, path: str) -> str:
    """Return the password that opens only the repository at `path`. Existing repositories depend on this formula."""
    return hmac.new(recovery_key.encode(), f"cloudless repository {path}".encode(), "sha256").hexdigest()


def build_access(
    target: BackupTargetRecord, credentials: TargetCredentials, path: str, password: str
) -> RepositoryAccess:
    return RepositoryAccess(
        location=f"{_format_root(target)}/{path}",
        password=password,
        marker_path=f"{target.url}/{MARKER_FILE}" if is_directory(target.url) else "",
        s3_region=target.s3_region,
        ssh_known_hosts=target.ssh_known_hosts,
        ca_pem=target.ca_pem,
        **asdict(credentials),
    )


def _format_root(target: BackupTargetRecord) -> str:
    """Convert a target's URL to restic's syntax. An SFTP path is absolute unless it starts with `/~`."""
    if is_s3(target.url):
        endpoint = target.s3_endpoint.rstrip("/") or "https://s3.amazonaws.com"
        return f"s3:{endpoint}/{target.url.removeprefix('s3://')}"
    if sftp := _SFTP.fullmatch(target.url):
        path = sftp["path"].removeprefix("/~") if f"{sftp['path']}/".startswith("/~/") else f"/{sftp['path']}"
        return f"sftp://{sftp['user']}@{sftp['host']}:{sftp['port'] or 22}{path}"
    return target.url
