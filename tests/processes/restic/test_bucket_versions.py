"""The bucket setup of the backup guide keeps every version, and the test of a target recognizes that."""

import asyncio
import json

import pytest
from botocore.exceptions import ClientError

from cloudless.adapters.bucket_versions.probe import probe_version_access
from cloudless.core.backups.volumes.targets import TargetCredentials
from cloudless.core.model import BackupTargetRecord
from tests.versioned_bucket import BUCKET, SECRET, versioned_bucket


@pytest.fixture(scope="module")
def bucket(tmp_path_factory):
    with versioned_bucket(tmp_path_factory.mktemp("s3")) as bucket:
        bucket.admin.create_bucket(Bucket="plain")
        bucket.admin.create_bucket(Bucket="batches")
        bucket.admin.put_bucket_versioning(Bucket="batches", VersioningConfiguration={"Status": "Enabled"})
        policy = json.loads(bucket.admin.get_bucket_policy(Bucket=BUCKET)["Policy"])
        policy["Statement"] = [policy["Statement"][-1] | {"Resource": "arn:aws:s3:::batches/*"}]
        bucket.admin.put_bucket_policy(Bucket="batches", Policy=json.dumps(policy))
        yield bucket


@pytest.mark.parametrize(
    ("name", "users", "result"),
    [
        (BUCKET, ["cluster"], "keep"),
        (BUCKET, ["cluster", "admin"], "delete"),
        ("batches", ["cluster"], "delete"),
        ("plain", ["admin"], "unversioned"),
        (BUCKET, ["unknown"], ""),
    ],
)
def test_the_probe_reports_what_any_of_the_credentials_can_delete(bucket, name, users, result):
    target = BackupTargetRecord(name="offsite", url=f"s3://{name}/shop", s3_endpoint=bucket.endpoint)
    credentials = [TargetCredentials(s3_access_key_id=user, s3_secret_access_key=SECRET) for user in users]
    assert asyncio.run(probe_version_access(target, credentials)) == result


def test_the_credentials_of_the_cluster_cannot_delete_a_version(bucket):
    version_id = bucket.cluster.put_object(Bucket=BUCKET, Key="shop/config", Body=b"original")["VersionId"]
    bucket.delete_everything()
    assert bucket.admin.get_object(Bucket=BUCKET, Key="shop/config", VersionId=version_id)["Body"].read() == b"original"


EXPIRY = {"Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}


@pytest.mark.parametrize(
    ("operation", "parameters"),
    [
        ("put_bucket_versioning", {"VersioningConfiguration": {"Status": "Suspended"}}),
        ("put_bucket_lifecycle_configuration", {"LifecycleConfiguration": {"Rules": [EXPIRY]}}),
        ("put_bucket_policy", {"Policy": "{}"}),
        ("delete_bucket_policy", {}),
        ("delete_bucket", {}),
    ],
)
def test_the_credentials_of_the_cluster_cannot_change_the_bucket(bucket, operation, parameters):
    with pytest.raises(ClientError, match="AccessDenied"):
        getattr(bucket.cluster, operation)(Bucket=BUCKET, **parameters)
