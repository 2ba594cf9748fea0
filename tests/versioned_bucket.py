"""A SeaweedFS bucket with the versioning and the access policy that the backup guide recommends."""

import os
import re
import subprocess
import time
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial

import botocore.session
from botocore.exceptions import ClientError

from tests.architecture.tree import ROOT
from tests.backup_servers import s3_server
from tests.waiting import wait_until

BUCKET, SECRET = "bucket", "the-s3-secret"


class VersionedBucket:
    url = f"s3://{BUCKET}/shop"

    def __init__(self, endpoint):
        self.endpoint = endpoint
        self.credentials = {"s3_access_key_id": "cluster", "s3_secret_access_key": SECRET}
        self.admin_environment = {
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_ACCESS_KEY_ID": "admin",
            "AWS_SECRET_ACCESS_KEY": SECRET,
        }
        connect = partial(
            botocore.session.Session().create_client,
            "s3",
            "us-east-1",
            endpoint_url=endpoint,
            aws_secret_access_key=SECRET,
        )
        self.admin = connect(aws_access_key_id="admin")
        self.cluster = connect(aws_access_key_id="cluster")

    def list_versions(self):
        pages = self.admin.get_paginator("list_object_versions").paginate(Bucket=BUCKET)
        return {(version["Key"], version["VersionId"]) for page in pages for version in page.get("Versions", ())}

    def delete_everything(self):
        """Overwrite and delete all files and versions with the cluster's credentials. Return a time before that."""
        intact_s = int(time.time()) + 1
        wait_until(lambda: time.time() > intact_s + 1)
        for key, version_id in self.list_versions():
            self.cluster.put_object(Bucket=BUCKET, Key=key, Body=b"overwritten")
            self.cluster.delete_object(Bucket=BUCKET, Key=key)
            with suppress(ClientError):
                self.cluster.delete_object(Bucket=BUCKET, Key=key, VersionId=version_id)
            with suppress(ClientError):
                self.cluster.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key, "VersionId": version_id}]})
        for directory in ("shop", "shop/", "shop/config.versions", "shop/config.versions/"):
            with suppress(ClientError):
                self.cluster.delete_object(Bucket=BUCKET, Key=directory)
        return f"{datetime.fromtimestamp(intact_s, UTC):%Y-%m-%dT%H:%M:%SZ}"

    def copy_versions(self, intact_at):
        """Copy the files of an earlier time as the guide does, and return the URL of the copy."""
        remote = {"TYPE": "s3", "PROVIDER": "SeaweedFS", "ENDPOINT": self.endpoint}
        remote |= {"ACCESS_KEY_ID": "admin", "SECRET_ACCESS_KEY": SECRET}
        environment = {f"RCLONE_CONFIG_STORAGE_{name}": value for name, value in remote.items()}
        command = ["rclone", "copy", f"storage,version_at='{intact_at}':{BUCKET}/shop", f"storage:{BUCKET}/rescued"]
        subprocess.run(command, env=environment | {"PATH": os.environ["PATH"]}, check=True)
        return f"s3://{BUCKET}/rescued"


@contextmanager
def versioned_bucket(directory):
    policy = re.search(r'title="policy.json"\n(.*?)```', (ROOT / "docs/guides/backups.md").read_text(), re.DOTALL)[1]
    with s3_server(directory) as access:
        bucket = VersionedBucket(access.location.removeprefix("s3:").removesuffix("/backups/repository"))
        bucket.admin.create_bucket(Bucket=BUCKET)
        bucket.admin.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        bucket.admin.put_bucket_policy(Bucket=BUCKET, Policy=policy)
        yield bucket
