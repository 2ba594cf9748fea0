"""An ACME authority in memory, in the place of the sessions with one."""

from dataclasses import replace

from cloudless.adapters.acme.models import Order, OrderStatus
from cloudless.adapters.pki.server_certificates import build_root, new_key_pem, sign_host
from cloudless.coordinator.identity.secret_encryption import decrypt_private_key
from cloudless.core import keys
from cloudless.core.network.certificates.certificate_catalog import find_issued

ROOT_KEY = new_key_pem()
ROOT = build_root(ROOT_KEY, 0)


class Authority:
    """A fake for every ACME session that opens no connections. It signs each order once."""

    def __init__(self, rig):
        self.rig = rig
        self.accounts, self.hosts, self.signed = [], [], {}
        self.validations = 0
        self.error = None
        self.outage = None
        self.behind_ms = 0  # the leader's clock
        self.stuck = set()
        self.on_signed = lambda: None

    def __call__(self, account):
        self.accounts.append(account)
        return self

    async def sign_in(self):
        if self.outage:
            raise self.outage

    async def open_order(self, host, url):
        if not url:
            url = str(len(self.hosts))
            self.hosts.append(host)
        order = Order(url=url, status=OrderStatus.VALID, finalize_url=url)
        pending = replace(order, status=OrderStatus.PENDING, challenge_url=url, token=f"t{url}", answer="a")
        return order if url in self.signed else pending

    async def finish_order(self, order, request_pem):
        host = self.hosts[int(order.url)]
        if order.url not in self.signed:
            assert self.rig.challenges[order.token] == order.answer
            self.validations += 1
            if self.error:
                raise self.error
            stored = find_issued(self.rig.view, host).next_key
            key = decrypt_private_key(self.rig.service.issuer, stored, keys.issued_certificate(host))
            self.signed[order.url] = sign_host(host, key, ROOT, ROOT_KEY, self.rig.clock.wall_ms() - self.behind_ms).pem
            self.on_signed()
        while host in self.stuck:
            await self.rig.clock.sleep(1)
        return self.signed[order.url].encode()
