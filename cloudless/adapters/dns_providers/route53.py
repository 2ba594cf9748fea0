"""Update a hosted zone in Amazon Route 53. A change batch is atomic, and a deletion must match the existing set."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import botocore.config
import botocore.session

from cloudless.adapters.dns_providers.provider import REQUEST_TIMEOUT_S, TYPES, Login
from cloudless.core.network.public_dns.record_sets import RecordSet, Replacement

_PLAIN_FIELDS = {"Name", "Type", "TTL", "ResourceRecords"}


class Route53:
    def __init__(self, login: Login, endpoint: str | None = None) -> None:
        self._client = botocore.session.Session().create_client(
            "route53",
            endpoint_url=endpoint,
            region_name="us-east-1",
            aws_access_key_id=login.key_name,
            aws_secret_access_key=login.secret,
            config=botocore.config.Config(
                connect_timeout=REQUEST_TIMEOUT_S, read_timeout=REQUEST_TIMEOUT_S, retries={"mode": "standard"}
            ),
        )
        listed = self._client.list_hosted_zones_by_name(DNSName=login.zone)["HostedZones"]
        zones = [zone for zone in listed if zone["Name"] == f"{login.zone}."]
        zones = [zone for zone in zones if not zone.get("Config", {}).get("PrivateZone")] or zones
        if len(zones) != 1:
            raise LookupError(f"the AWS account has {len(zones)} hosted zones named {login.zone} instead of one")
        self._zone_id = zones[0]["Id"]

    def read(self) -> Iterator[RecordSet]:
        for page in self._client.get_paginator("list_resource_record_sets").paginate(HostedZoneId=self._zone_id):
            for found in (found for found in page["ResourceRecordSets"] if found["Type"] in TYPES):
                name = found["Name"].removesuffix(".").replace("\\052", "*")
                values = tuple(record["Value"] for record in found.get("ResourceRecords", ()))
                special = "an alias or has a routing policy" if found.keys() - _PLAIN_FIELDS else ""
                yield RecordSet(name, found["Type"], values, found.get("TTL", 0), special)

    def write(self, steps: Sequence[Replacement]) -> None:
        changes = [
            *(_to_change("DELETE", old) for old, _ in steps if old.values),
            *(_to_change("CREATE", new) for _, new in steps if new.values),
        ]
        self._client.change_resource_record_sets(HostedZoneId=self._zone_id, ChangeBatch={"Changes": changes})


def _to_change(action: str, records: RecordSet) -> dict[str, Any]:
    values = [{"Value": value} for value in records.values]
    fields = {"Name": f"{records.name}.", "Type": records.type, "TTL": records.ttl_s, "ResourceRecords": values}
    return {"Action": action, "ResourceRecordSet": fields}
