"""Whether an agent that starts makes rules."""

import os

from cloudless.agent.network.kernel import mode
from tests.processes.kernel.lan import web


def test_one_failure_of_nft_does_not_give_up_rules_that_are_in_effect(lan, tmp_path, monkeypatch):
    lan.apply(web())
    (tmp_path / "nft").symlink_to("/bin/false")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(mode, "_CLAIMS", tmp_path / "claims")
    find_fault = mode._find_host_fault.__wrapped__
    assert "nftables cannot be used" in lan.outsider.do(find_fault)
    assert lan.a.do(find_fault) == ""
