"""`certificate …`: files are put in order before they are sent, and lists say why one is missing."""

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import certificate_pb2 as pb
from tests.unit.adapters.pki.certificate_files_fixtures import ENCRYPTED, KEY, LEAF, ROOT
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


def test_an_encrypted_key_is_opened_here(coordinator, tmp_path):
    asked = []
    coordinator.answer(
        rpc_catalog.SET_CERTIFICATE, lambda one: asked.append(one) or pb.SetCertificateResponse(changed=True)
    )
    (tmp_path / "all").write_bytes(ROOT + ENCRYPTED + LEAF)
    words = "certificate", "set", "team/app", str(tmp_path / "all")
    assert "--password-file" in run(coordinator, *words).stderr
    done = run(coordinator, *words, "--password-file", "-", stdin="tiger\r\n")
    assert (
        done.stdout == "certificate/team/app stored; the certificate is valid for app.test, "
        "but no route in namespace team uses it\n"
    )
    assert [(one.chain.encode(), one.private_key.encode()) for one in asked] == [(LEAF + ROOT, KEY)]


def test_a_forgotten_name_is_noticed(coordinator):
    assert (
        "the certificate name must come before"
        in run(coordinator, "certificate", "set", "fullchain.pem", "privkey.pem").stderr
    )


def test_the_list_has_the_words_of_the_authority(coordinator):
    failing = pb.CertificateInfo(namespace="team", name="app.test", source="ACME", state="FAILING", problem="NXDOMAIN")
    coordinator.answer(rpc_catalog.LIST_CERTIFICATES, lambda _: pb.ListCertificatesResponse(certificates=[failing]))
    row = run(coordinator, "certificate", "list").stdout.splitlines()[1]
    assert row.split() == ["app.test", "team", "acme", "FAILING", "-", "-", "NXDOMAIN"]
