"""HTTP servers with the parts of the Cloudflare and Route 53 APIs that the cluster uses. Each page has one entry."""

import json
import secrets
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit
from xml.etree import ElementTree

from tests.knot import KEY_NAME, SECRET
from tests.unit.coordinator.network.public_dns.zone_cluster import ZONE


class CloudflareApi:
    def __init__(self, quota=200):
        self.records = {}
        self.quota = quota

    def respond(self, path, query, authorization, body):
        if authorization != f"Bearer {SECRET}":
            return self._fail(403, "Invalid access token")
        result, page = [{"id": "z"}] if query.get("name") == ZONE else [], int(query.get("page", 1))
        if path == "/client/v4/zones/z/dns_records":
            result = list(self.records.values())[page - 1 : page]
        elif path == "/client/v4/zones/z/dns_records/batch":
            batch = json.loads(body)
            if any(record["id"] not in self.records for record in batch["deletes"] + batch["patches"]):
                return self._fail(404, "Record does not exist")
            if len(self.records) - len(batch["deletes"]) + len(batch["posts"]) > self.quota:
                return self._fail(400, "Record quota exceeded.", code=81045)
            for record in batch["deletes"]:
                del self.records[record["id"]]
            for record in batch["patches"] + [{"id": secrets.token_hex(), **record} for record in batch["posts"]]:
                self.records.setdefault(record["id"], {}).update(record)
        return 200, json.dumps({"success": True, "result": result, "result_info": {"total_pages": len(self.records)}})

    def _fail(self, status, message, code=1):
        return status, json.dumps({"success": False, "errors": [{"code": code, "message": message}]})


class Route53Api:
    def __init__(self):
        self.sets = {}

    def respond(self, path, query, authorization, body):
        if f"Credential={KEY_NAME}/" not in authorization:
            return self._fail(403, "InvalidClientTokenId")
        if path.endswith("hostedzonesbyname"):
            zone = f"<HostedZone><Id>/hostedzone/Z</Id><Name>{ZONE}.</Name></HostedZone>"
            return 200, f"<Response><HostedZones>{zone}</HostedZones></Response>"
        if body:
            return self._change(ElementTree.fromstring(body.replace("*", "\\052")))
        rest = sorted(key for key in self.sets if key >= (query.get("name", ""), query.get("type", "")))
        more = "<IsTruncated>true</IsTruncated><NextRecordName>{}</NextRecordName><NextRecordType>{}</NextRecordType>"
        page = f"<ResourceRecordSets>{self.sets[rest[0]] if rest else ''}</ResourceRecordSets>"
        return 200, f"<Response>{page}{more.format(*rest[1]) if rest[1:] else ''}</Response>"

    def _change(self, request):
        sets = dict(self.sets)
        for action, records in request.iterfind(".//{*}Change"):
            key = records.findtext("{*}Name"), records.findtext("{*}Type")
            text = ElementTree.tostring(records, "unicode")
            if sets.pop(key, None) != (text if action.text == "DELETE" else None):
                return self._fail(400, "InvalidChangeBatch")
            sets |= {key: text} if action.text == "CREATE" else {}
        self.sets = sets
        return 200, "<Response/>"

    def _fail(self, status, code):
        return status, f"<ErrorResponse><Error><Code>{code}</Code><Message>rejected</Message></Error></ErrorResponse>"


@contextmanager
def serve(api):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            url, body = urlsplit(self.path), self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
            status, text = api.respond(url.path, dict(parse_qsl(url.query)), self.headers["Authorization"], body)
            self.send_response(status)
            self.end_headers()
            self.wfile.write(text.encode())

        do_POST = do_GET

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
