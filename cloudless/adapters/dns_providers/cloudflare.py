"""Update a zone at Cloudflare, through Libcloud's connection. Libcloud's record methods have no transactions.

Cloudflare has no conditional write, but a batch fails as a whole if it names a record that no longer exists. A batch
therefore also patches the remaining entries of the owner record, which is the last step of a transaction.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from typing import Any

from libcloud.common.types import LibcloudError
from libcloud.dns.drivers.cloudflare import CloudFlareDNSDriver

from cloudless.adapters.dns_providers.provider import REQUEST_TIMEOUT_S, TYPES, Login, ZoneFullError
from cloudless.core.network.public_dns.record_sets import RecordSet, Replacement

PAGE_SIZE = 5000
_QUOTA_EXCEEDED_CODE = 81045
_ZONES = "/client/v4/zones"


class Cloudflare:
    def __init__(self, login: Login, **endpoint: Any) -> None:
        self._connection = CloudFlareDNSDriver(login.secret, timeout=REQUEST_TIMEOUT_S, **endpoint).connection
        zones = self._connection.request(_ZONES, params={"name": login.zone}).object["result"]
        if len(zones) != 1:
            raise LookupError(
                f"the token has access to {len(zones)} Cloudflare zones named {login.zone} instead of one"
            )
        self._path = f"{_ZONES}/{zones[0]['id']}/dns_records"
        self._before_writes: dict[tuple[str, str], dict[str, Any]] | None = None

    def read(self) -> Iterator[RecordSet]:
        for (name, kind), records in self._list_records().items():
            special = "proxied by Cloudflare" if any(record.get("proxied") for record in records.values()) else ""
            yield RecordSet(name, kind, tuple(records), max(record["ttl"] for record in records.values()), special)

    def write(self, steps: Sequence[Replacement]) -> None:
        self._before_writes = self._before_writes or self._list_records()
        batch: dict[str, list[dict[str, Any]]] = {"deletes": [], "patches": [], "posts": []}
        for old, new in steps:
            records = self._before_writes.get((old.name, old.type), {})
            if records.keys() != set(old.values):
                raise LookupError(f"the {old.type} records of {old.name} were changed at the same time")
            fields = {"name": new.name, "type": new.type, "ttl": new.ttl_s}
            batch["posts"] += ({**fields, "content": value} for value in new.values if value not in records)
            batch["deletes"] += ({"id": record["id"]} for value, record in records.items() if value not in new.values)
            if old is steps[-1].old or old.ttl_s != new.ttl_s:
                batch["patches"] += ({**fields, "id": records[value]["id"]} for value in new.values if value in records)
        try:
            self._connection.request(f"{self._path}/batch", method="POST", data=batch)
        except LibcloudError as error:
            if f"{_QUOTA_EXCEEDED_CODE}: " in str(error.value):  # Libcloud has no field for the code.
                raise ZoneFullError from error
            raise

    def _list_records(self) -> dict[tuple[str, str], dict[str, Any]]:
        """Return the records by name and type, and then by value."""
        sets: dict[tuple[str, str], dict[str, Any]] = {}
        for page in itertools.count(1):
            response = self._connection.request(self._path, params={"page": page, "per_page": PAGE_SIZE}).object
            for record in (record for record in response["result"] if record["type"] in TYPES):
                sets.setdefault((record["name"].lower(), record["type"]), {})[record["content"]] = record
            if page >= response["result_info"]["total_pages"]:
                break
        return sets
