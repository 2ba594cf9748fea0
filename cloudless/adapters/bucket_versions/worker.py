"""Write a test file to a bucket, try to delete its versions, and print the result. An error prints nothing."""

from __future__ import annotations

import json
import ssl
import sys
import tempfile
from collections.abc import Callable, Sequence
from typing import Any

import botocore.config
import botocore.session
from botocore.exceptions import ClientError

from cloudless.core.backups.volumes.targets import TargetCredentials, VersionAccess
from cloudless.core.model import BackupTargetRecord

REQUEST_TIMEOUT_S = 10
_FILE = "probe/version-test"
_FORBIDDEN = 403


def main() -> None:
    request = json.load(sys.stdin)
    target = BackupTargetRecord(**request["target"])
    bucket, _, key = f"{target.url.removeprefix('s3://')}/{_FILE}".partition("/")
    with tempfile.NamedTemporaryFile("w") as ca_file:
        ca_file.write(target.ca_pem)
        ca_file.flush()
        ca_path = ca_file.name if target.ca_pem else ssl.get_default_verify_paths().cafile
        clients = [_connect(target, TargetCredentials(**entry), ca_path) for entry in request["credentials"]]
        sys.stdout.write(_probe(clients, bucket, key).value)


def _probe(clients: Sequence[Any], bucket: str, key: str) -> VersionAccess:
    written = clients[0].put_object(Bucket=bucket, Key=key, Body=b"cloudless tests the bucket's versioning.\n")
    # Object Lock protects a file only for some time after its upload. A delete marker reveals the actual permission.
    marker = _attempt(clients[-1].delete_object, Bucket=bucket, Key=key) or {}
    if written.get("VersionId", "null") == "null":
        return VersionAccess.UNVERSIONED
    version_ids = list(filter(None, (written["VersionId"], marker.get("VersionId"))))
    for client in clients:
        results = [_attempt(client.delete_object, Bucket=bucket, Key=key, VersionId=other) for other in version_ids]
        # SeaweedFS authorizes a batch by its bucket, whichever versions it names.
        batch = {"Objects": [{"Key": key, "VersionId": other} for other in version_ids]}
        if any(results) or (_attempt(client.delete_objects, Bucket=bucket, Delete=batch) or {}).get("Deleted"):
            return VersionAccess.DELETE
    return VersionAccess.KEEP


def _attempt(request: Callable[..., dict[str, Any]], **parameters: object) -> dict[str, Any] | None:
    """Return the response, or None if the request is denied."""
    try:
        return request(**parameters)
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] != _FORBIDDEN:
            raise
        return None


def _connect(target: BackupTargetRecord, credentials: TargetCredentials, ca_path: str | None) -> Any:
    return botocore.session.Session().create_client(
        "s3",
        endpoint_url=target.s3_endpoint or None,
        region_name=target.s3_region or "us-east-1",
        aws_access_key_id=credentials.s3_access_key_id,
        aws_secret_access_key=credentials.s3_secret_access_key,
        aws_session_token=credentials.s3_session_token or None,
        verify=ca_path,
        config=botocore.config.Config(
            connect_timeout=REQUEST_TIMEOUT_S,
            read_timeout=REQUEST_TIMEOUT_S,
            retries={"mode": "standard", "total_max_attempts": 2},
            request_checksum_calculation="when_required",
            defaults_mode="legacy",
        ),
    )
