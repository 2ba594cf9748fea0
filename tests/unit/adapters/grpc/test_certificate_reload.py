"""The gRPC server replaces its certificate only when it has changed, and only after a delay.

A replacement during a concurrent handshake can crash gRPC; see `CERTIFICATE_SWAP_DELAY_S`.
"""

from types import SimpleNamespace

import grpc

from cloudless.adapters.grpc import server
from cloudless.adapters.pki.cluster_key_store import generate_key_material
from cloudless.adapters.pki.coordinator_credentials import ensure_coordinator_credentials
from cloudless.adapters.pki.identity_dir import IdentityDir

NOW_MS = 1_700_000_000_000


def test_the_certificate_is_replaced_once_per_renewal_and_after_a_delay(tmp_path, monkeypatch):
    delays = []
    monkeypatch.setattr(server, "time", SimpleNamespace(sleep=delays.append))
    monkeypatch.setattr(grpc, "dynamic_ssl_server_credentials", lambda initial, fetch, ask_certificate: fetch)
    holdings, directory = generate_key_material("ours", NOW_MS, leaf_lifetime_s=3600), IdentityDir(tmp_path / "own")
    ensure_coordinator_credentials(holdings, "c1", directory, NOW_MS)
    fetch = server._server_credentials(directory.load, ask_certificate=True)
    assert (fetch(), delays) == (None, [])

    ensure_coordinator_credentials(holdings, "c1", directory, NOW_MS + 3_500_000)
    assert isinstance(fetch(), grpc.ServerCertificateConfiguration)
    assert (fetch(), delays) == (None, [server.CERTIFICATE_SWAP_DELAY_S])


def test_a_changed_ca_bundle_is_loaded_although_the_certificate_is_the_same(tmp_path, monkeypatch):
    monkeypatch.setattr(server, "CERTIFICATE_SWAP_DELAY_S", 0)
    monkeypatch.setattr(grpc, "dynamic_ssl_server_credentials", lambda initial, fetch, ask_certificate: fetch)
    directory, other = IdentityDir(tmp_path / "own"), IdentityDir(tmp_path / "other")
    ensure_coordinator_credentials(generate_key_material("ours", NOW_MS), "c1", directory, NOW_MS)
    ensure_coordinator_credentials(generate_key_material("ours", NOW_MS), "c1", other, NOW_MS)
    fetch = server._server_credentials(directory.load, ask_certificate=True)

    directory.roots_file.write_bytes(directory.load().roots_pem + other.load().roots_pem)
    assert isinstance(fetch(), grpc.ServerCertificateConfiguration)
    assert fetch() is None
