"""Hosts are added by an `ssh` that runs each command line here, in a shell, as one on another host would."""

from unittest.mock import MagicMock, Mock

import pytest

from cloudless.cli.machines import provisioner
from cloudless.cli.machines.install_bundle import WITH_ETCD, Bundle
from cloudless.cli.machines.membership import Membership
from cloudless.cli.machines.provisioner import Provisioner
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import ProvisionRequest
from cloudless.cli.machines.ssh import CommandResult, Ssh, read_options
from cloudless.errors import Unavailable
from cloudless.rpc.v1.node_pb2 import Node
from tests.unit.cli.machines.provisioner_fixtures import Cluster
from tests.unit.cli.machines.provisioner_fixtures import rig as rig
from tests.waiting import DEADLINE_S


def add(tmp_path, cluster, *targets, **wish):
    machines = [Machine(Ssh(target, ("-p", "22"), tmp_path, interactive=False)) for target in targets]
    Provisioner(None, ProvisionRequest(**wish), machines, cluster).run()
    return [machine.error and machine.error.message for machine in machines]


def test_a_host_gets_this_build_and_a_token_of_its_own(rig, tmp_path, capsys):
    home, cluster = rig("10.0.0.7", "box"), Cluster()
    assert add(tmp_path, cluster, "root@10.0.0.7", settings=("ZONE=a b; reboot",)) == [None]
    assert (home / "archive").read_bytes() == b"all of it"
    assert (home / "given").read_text() == "cl1.box\n"
    assert (home / "words").read_text().splitlines() == [
        "agent", "install", "--join", "10.0.0.1:8080,10.0.0.2:8080", "--token", "-", "--set", "ZONE=a b; reboot",
    ]  # fmt: skip
    assert cluster.let_in == [("agent", "box")]
    assert "root@10.0.0.7: agent/box is installed and runs\n" in capsys.readouterr().err


def test_a_host_with_this_build_is_sent_nothing_and_keeps_its_name(rig, tmp_path):
    home, cluster = rig("10.0.0.7", "box", build="build-1", agent="old-name"), Cluster("old-name")
    assert add(tmp_path, cluster, "10.0.0.7") == [None]
    assert not (home / "archive").exists()
    assert cluster.let_in == [("agent", "old-name")]


@pytest.mark.parametrize("roles", [["agent"], ["agent", "coordinator"]])
def test_a_replaced_host_rejoins_under_a_new_name_at_the_current_coordinators(rig, tmp_path, roles):
    home, cluster = rig("10.0.0.7", "h1", agent="h1"), Cluster("h9")
    assert add(tmp_path, cluster, "10.0.0.7", name="h1-old", role=roles[-1], with_agent=len(roles) > 1) == [None]
    assert cluster.let_in == [(role, "h1-old") for role in roles]
    assert "--join\n10.0.0.1:8080,10.0.0.2:8080" in (home / "words").read_text()


def test_coordinators_that_are_in_the_cluster_restart_one_after_the_other(rig, tmp_path):
    running = tmp_path / "running"
    homes = [rig(f"10.0.0.{number}", f"c{number}", coordinator=f"c{number}", agent="x") for number in (7, 8)]
    for home in homes:
        alone = f'if [ "$1" = coordinator ]; then mkdir {running} && sleep 0.05 && rmdir {running} || exit 9; fi\n'
        words = (home / "program").read_text().replace(">", ">>", 1).replace('cat >"', alone + 'cat >>"')
        (home / "program").write_text(words)
    assert add(tmp_path, Cluster(), "10.0.0.7", "10.0.0.8", role="coordinator") == [None, None]
    for home in homes:  # where other programs are now, the other service has to be started with them, too
        assert (home / "words").read_text().split() == ["coordinator", "install", "--token", "-", "agent", "install"]


def test_a_coordinator_that_does_not_come_back_is_the_last_that_is_restarted(rig, tmp_path):
    rig("10.0.0.7", "c7", code=8, coordinator="c7")
    home = rig("10.0.0.8", "c8", coordinator="c8")
    failed, left = add(tmp_path, Cluster(), "10.0.0.7", "10.0.0.8", role="coordinator")
    assert "exited with code 8" in failed
    assert left == "this host was skipped because the upgrade of another coordinator failed"
    assert not (home / "archive").exists()


@pytest.mark.extended
def test_coordinators_that_get_an_agent_restart_one_after_the_other(rig, tmp_path):
    """Installing the agent also replaces the coordinators' executables, which could restart them concurrently."""
    running = tmp_path / "running"
    homes = [rig(f"10.0.0.{number}", f"c{number}", coordinator=f"c{number}") for number in (7, 8, 9)]
    for home in homes:
        alone = f'if [ "$1" = coordinator ]; then mkdir {running} && sleep 0.1 && rmdir {running} || exit 9; fi\n'
        (home / "program").write_text((home / "program").read_text().replace('cat >"', alone + 'cat >"'))
    assert add(tmp_path, Cluster(), "10.0.0.7", "10.0.0.8", "10.0.0.9") == [None] * 3


def test_no_further_coordinator_is_touched_by_new_agents_once_one_has_failed(rig, tmp_path):
    rig("10.0.0.7", "c7", code=8, coordinator="c7")
    coordinator, other = rig("10.0.0.8", "c8", coordinator="c8"), rig("10.0.0.9", "n9")
    failed, left, added = add(tmp_path, Cluster(), "10.0.0.7", "10.0.0.8", "10.0.0.9")
    assert "exited with code 8" in failed
    assert left == "this host was skipped because the upgrade of another coordinator failed"
    assert added is None
    assert not (coordinator / "archive").exists()
    assert (other / "archive").exists()


def test_a_first_host_that_has_lost_its_coordinator_starts_no_second_cluster(rig, tmp_path):
    homes = [rig("10.0.0.7", "c7"), rig("10.0.0.8", "c8", coordinator="c8")]
    faults = add(tmp_path, None, "10.0.0.7", "10.0.0.8", role="coordinator", first_admin="ann")
    assert (
        faults
        == ["cannot create a new cluster on host 10.0.0.7, because these hosts already belong to a cluster: 10.0.0.8"]
        * 2
    )
    assert not any((home / "words").exists() for home in homes)


def test_the_other_hosts_of_a_new_cluster_are_renewed_only_in_that_very_one(rig, tmp_path, monkeypatch):
    cluster = Cluster()
    for number in (7, 8):
        rig(f"10.0.0.{number}", f"c{number}", coordinator=f"c{number}")
    monkeypatch.setattr(provisioner, "sign_in_to_new_cluster", lambda *arguments: None)
    monkeypatch.setattr(provisioner, "query_membership", lambda options: cluster)
    assert add(tmp_path, None, "10.0.0.7", "10.0.0.8", role="coordinator", first_admin="ann") == [None, None]
    assert cluster.let_in == [("coordinator", "c8")]  # whose token another cluster's coordinator refuses


def test_a_host_that_fails_does_not_hold_up_the_others(rig, tmp_path, capsys):
    rig("10.0.0.7", "one", code=8)
    rig("10.0.0.8", "two")
    unreached, failed, added = add(tmp_path, Cluster(), "10.0.0.6", "10.0.0.7", "10.0.0.8")
    assert unreached == "ssh cannot connect: ssh: Could not resolve hostname 10.0.0.6"
    assert failed == "`cloudless agent install` exited with code 8 on the remote host; see its output above"
    assert added is None
    assert "10.0.0.6: hint: check that `ssh -p 22 10.0.0.6 true` works, then try again" in capsys.readouterr().err


@pytest.mark.parametrize(("host_name", "prefix"), [("ubuntu", "ubuntu"), ("localhost", "node")])
@pytest.mark.parametrize("is_repeated", [False, True])
def test_hosts_of_one_name_are_named_after_their_targets(rig, tmp_path, host_name, prefix, is_repeated):
    names, cluster = [f"{prefix}-10-0-0-7", f"{prefix}-10-0-0-8", "web3"], Cluster()
    rig("10.0.0.7", host_name, **({"agent": names[0]} if is_repeated else {}))
    homes = [rig("10.0.0.8", host_name), rig("web3", host_name)]
    assert add(tmp_path, cluster, "root@10.0.0.7", "root@10.0.0.8", "web3") == [None] * 3
    assert sorted(name for _, name in cluster.let_in) == names
    assert [(home / "words").read_text().split()[-2:] for home in homes] == [["--name", name] for name in names[1:]]


def test_a_further_service_gets_the_name_of_the_installed_one(rig, tmp_path):
    home, cluster = rig("10.0.0.7", "ubuntu", coordinator="ubuntu-10-0-0-7"), Cluster()
    (home / "program").write_text((home / "program").read_text().replace(">", ">>", 1))
    assert add(tmp_path, cluster, "10.0.0.7") == [None]
    assert cluster.let_in == [("agent", "ubuntu-10-0-0-7")]
    assert "--name\nubuntu-10-0-0-7\n" in (home / "words").read_text()


def test_one_host_with_two_addresses_is_refused_before_anything_is_changed(rig, tmp_path):
    homes = [rig("10.0.0.7", "raspberrypi", instance="same"), rig("10.0.0.8", "raspberrypi", instance="same")]
    faults = add(tmp_path, Cluster(), "10.0.0.7", "10.0.0.8")
    assert faults == ["the node name raspberrypi is used by 2 of the hosts that you are adding"] * 2
    assert not any((home / "archive").exists() for home in homes)


def test_a_host_never_takes_the_place_of_a_living_one_of_its_name(rig, tmp_path):
    rig("10.0.0.7", "raspberrypi")
    cluster = Cluster("raspberrypi")
    conflict = "the name raspberrypi is already used by another agent in the cluster"
    assert add(tmp_path, cluster, "10.0.0.7", name="raspberrypi") == [conflict]
    cluster.nodes["raspberrypi"].info.address = "10.0.0.7:8090"
    assert add(tmp_path, cluster, "10.0.0.7") == [conflict]
    cluster.nodes["raspberrypi"].info.address = "10.0.0.6:8090"
    assert add(tmp_path, cluster, "10.0.0.7") == [None]
    assert cluster.let_in == [("agent", "raspberrypi-10-0-0-7")]


def test_coordinators_join_together_since_the_second_votes_only_with_a_third(rig, tmp_path):
    for number in (7, 8):
        home = rig(f"10.0.0.{number}", f"c{number}", build="build-1")
        other = tmp_path / f"10.0.0.{15 - number}" / "given"  # each waits until the other has come
        waits = f"timeout {DEADLINE_S:g} sh -c 'until [ -e {other} ]; do sleep 0.05; done'\nexit $?\n"
        (home / "program").write_text((home / "program").read_text().replace("exit 0\n", waits))
    assert add(tmp_path, Cluster(), "10.0.0.7", "10.0.0.8", role="coordinator") == [None, None]


def test_broken_coordinators_are_repaired_together_while_the_cluster_is_down(rig, tmp_path, monkeypatch):
    homes = [rig(f"10.0.0.{n}", f"c{n}", coordinator=f"c{n}", has_environment="yes") for n in (7, 8)]
    for home, other in (homes, reversed(homes)):
        waits = f"until [ -e {other}/given ]; do sleep 0.05; done\n"  # Neither is ready without a quorum.
        (home / "program").write_text((home / "program").read_text().replace("exit 0\n", waits))

    def query_membership(options):
        if not all((home / "given").exists() for home in homes):
            raise Unavailable("no coordinator responds")
        return Cluster()

    monkeypatch.setattr(provisioner, "query_membership", query_membership)
    assert add(tmp_path, None, "10.0.0.7", "10.0.0.8", role="coordinator") == [None, None]
    assert all((home / "archive").exists() for home in homes)


def test_a_broken_coordinator_is_repaired_before_a_working_coordinator_restarts(rig, tmp_path):
    rig("10.0.0.7", "c7", coordinator="c7")
    rig("10.0.0.8", "c8", coordinator="c8", has_environment="yes")
    cluster = Cluster()
    assert add(tmp_path, cluster, "10.0.0.7", "10.0.0.8", role="coordinator") == [None, None]
    assert cluster.let_in == [("coordinator", "c8"), ("coordinator", "c7")]


def test_working_coordinators_are_left_alone_while_the_cluster_is_down(rig, tmp_path, monkeypatch):
    home = rig("10.0.0.7", "c7", coordinator="c7", has_environment="yes", runs="yes")
    monkeypatch.setattr(provisioner, "query_membership", Mock(side_effect=Unavailable("no coordinator responds")))
    with pytest.raises(Unavailable, match="no coordinator responds"):
        add(tmp_path, None, "10.0.0.7", role="coordinator")
    assert not (home / "archive").exists()


@pytest.mark.parametrize(("phase", "names"), [("READY", ["h1*"]), ("OFFLINE", ["h1"])])
def test_a_token_cannot_take_over_the_identity_of_a_running_agent(phase, names):
    options = MagicMock()
    with Membership(options, (), (), {"h1": Node(phase=phase)}, {}, {}, ()).token("agent", "h1", "root@old"):
        client = options.client.return_value.__enter__.return_value
        assert client.call.call_args.args[1].names == names
        client.call.return_value.id = "token-1"


def test_a_changed_host_key_is_explained_with_the_command_that_removes_the_old_key(monkeypatch, tmp_path):
    output = """@    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @
The fingerprint for the ED25519 key sent by the remote host is
SHA256:q1+w/E3.
Offending ED25519 key in /srv/keys/known_hosts:4
Host key for [box]:2222 has changed and you have requested strict checking.
Host key verification failed."""
    monkeypatch.setattr(Ssh, "run", lambda *_, **__: CommandResult(255, "", output))
    with pytest.raises(Unavailable, match=r"SSH key has changed \(the new fingerprint is SHA256:q1\+w/E3\)") as refused:
        Ssh("ann@box", ("-p", "2222"), tmp_path, interactive=False).open()
    assert "`ssh-keygen -f /srv/keys/known_hosts -R '[box]:2222'`" in refused.value.hint


@pytest.mark.parametrize(
    ("output", "hint"),
    [
        ('Please login as the user "ubuntu" rather than the user "root".', "use ubuntu@box instead"),
        ('Please login as the user "NONE" rather than the user "root".', "use another user"),
        ("This account is currently not available.", "use another user"),
    ],
)
def test_a_disabled_login_is_reported_with_the_message_of_the_host(monkeypatch, tmp_path, output, hint):
    monkeypatch.setattr(Ssh, "run", lambda *_, **__: CommandResult(142, f"{output}\n\n", ""))
    with pytest.raises(Unavailable, match=output) as refused:
        Ssh("root@box", (), tmp_path, interactive=False).open()
    assert hint in refused.value.hint


def test_options_for_ssh_are_written_as_people_know_them():
    assert read_options(["-p 2222", "-i 'my key'", "ProxyJump=gate"]) == (
        "-p", "2222", "-i", "my key", "-o", "ProxyJump=gate",
    )  # fmt: skip


@pytest.mark.parametrize(
    ("said", "command"),
    [
        ("Host key verification failed.", "ssh -p 2222 -J gate -4 -i 'my key' ann@box"),
        ("Permission denied (publickey).", "ssh-copy-id -p 2222 -o ProxyJump=gate -i 'my key' ann@box"),
        ("Connection refused", "ssh -p 2222 -J gate -4 -i 'my key' ann@box true"),
    ],
)
def test_a_command_to_try_by_hand_has_the_options_that_were_given(monkeypatch, tmp_path, said, command):
    ssh = Ssh("ann@box", read_options(["-p 2222", "-J gate", "-4", "-i 'my key'"]), tmp_path, interactive=False)
    monkeypatch.setattr(Ssh, "run", lambda *_, **__: CommandResult(255, "", said))
    with pytest.raises(Unavailable) as refused:
        ssh.open()
    assert f"`{command}`" in refused.value.hint


def test_a_host_that_got_no_etcd_gets_the_programs_again_with_one_and_no_other_host():
    without, with_one = Bundle(b"", "1"), Bundle(b"", f"1{WITH_ETCD}")
    assert without.is_installed("1")
    assert without.is_installed(f"1{WITH_ETCD}")
    assert with_one.is_installed(f"1{WITH_ETCD}")
    assert not with_one.is_installed("1")
    assert not without.is_installed("2")


def test_a_new_coordinator_inherits_the_timing_profile(rig, tmp_path):
    home, cluster = rig("10.0.0.7", "box"), Cluster()
    object.__setattr__(cluster, "profile", "wan")
    assert add(tmp_path, cluster, "10.0.0.7", role="coordinator") == [None]
    assert "PROFILE=wan" in (home / "words").read_text().split()
