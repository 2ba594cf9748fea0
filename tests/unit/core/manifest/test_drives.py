"""Manifest fields for volumes on network drives, and the related errors and warnings."""

import pytest

from cloudless.core.manifest.warnings import find_warnings
from cloudless.core.model import Volume
from tests.harness.builders import build_spec
from tests.unit.core.manifest.samples import read

PATH = {"hostPath": "/nas/db", "networkDrive": "/nas"}
DATA = Volume(name="data", mount_path="/data", host_path="/nas/db", network_drive="/nas")


def read_volume(fields, **spec):
    volume = {"name": "data", "mountPath": "/data", **fields}
    made, problems = read({"command": ["run"], "volumes": [volume], **spec})
    return made.volumes[0], problems


@pytest.mark.parametrize(
    ("fields", "spec", "said"),
    [
        (PATH, {}, ""),
        ({**PATH, "shared": True}, {"replicas": 3}, ""),
        ({**PATH, "readOnly": True}, {"replicas": 3}, ""),
        ({**PATH, "hostPath": "/nas/$(CLOUDLESS_SLOT)"}, {"replicas": 3}, ""),
        (PATH, {"replicas": 3}, "volumes[0].shared: 3 replicas would write to the same storage location"),
        (PATH, {"mode": "PER_NODE"}, "volumes[0].shared: must be true with `mode: PER_NODE`"),
        (PATH, {"rollout": {"strategy": "BLUE_GREEN"}}, "rollout.strategy: the BLUE_GREEN strategy"),
        ({"networkDrive": "/nas"}, {}, "volumes[0].networkDrive: must be the mount point of the network drive"),
        ({**PATH, "hostPath": "/nasty"}, {}, "volumes[0].networkDrive: must be the mount point of the network drive"),
        ({**PATH, "persistent": True}, {}, "volumes[0].persistent: this field cannot be combined with `hostPath`"),
    ],
)
def test_one_writer_is_what_the_manifest_has_to_allow(fields, spec, said):
    _, problems = read_volume(fields, **spec)
    assert [said in problem for problem in problems] == ([True] if said else []), problems


NFS = {"type": "nfs", "device": ":/export", "o": "addr=10.0.0.9,rw"}


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"driver": "local", "driverOptions": NFS}, ""),
        ({"driver": "rexray/ebs"}, ""),
        ({"volumeName": "nas-$(CLOUDLESS_SLOT)"}, ""),
        ({"driver": "local"}, "driverOptions: must include the driver options `type` and `device`"),
        ({"driverOptions": NFS}, "driverOptions: requires driver"),
        ({"driver": "local", "driverOptions": {**NFS, "size": "1g"}}, "size"),
        (
            {"driver": "local", "driverOptions": {**NFS, "o": "username=a,password=b"}},
            "driverOptions.o: this option appears to contain",
        ),
        (
            {"driver": "plugin", "driverOptions": {"api_token": "b"}},
            "driverOptions.api_token: this option appears to contain a password",
        ),
        (
            {"driver": "plugin", "driverOptions": {"url": "smb://a:b@nas/x"}},
            "driverOptions.url: this option appears to contain",
        ),
        (
            {"driver": "local", "driverOptions": {**NFS, "type": "tmpfs"}},
            "driverOptions.type: the file system type tmpfs keeps data only in memory",
        ),
        ({"driver": "local", "driverOptions": {"type": "none", "o": "bind", "device": "/x"}}, "use `hostPath: /x`"),
        (
            {"driver": "local", "driverOptions": NFS, "hostPath": "/x"},
            "hostPath: this field cannot be combined with driver",
        ),
        ({"volumeName": "x", "persistent": True}, "persistent: this field cannot be combined with volumeName"),
        ({"driver": "no such driver"}, 'driver: must be the name of a Docker volume driver ("local"'),
    ],
)
def test_a_driver_mounts_what_no_node_has_and_nobody_reads_its_passwords(fields, said):
    volume = {"name": "data", "mountPath": "/data", **fields}
    _, problems = read({"image": "web", "volumes": [volume]})
    assert [said in problem for problem in problems] == ([True] if said else []), problems


def test_a_secret_is_for_an_option_that_there_is():
    volume = {"name": "data", "mountPath": "/data", "driver": "local", "driverOptions": NFS}
    for option, said in (("data.o", ""), ("data.device", 'must be "data.o"'), ("other.o", "has no volume named")):
        spec = {"image": "web", "volumes": [volume], "secrets": [{"name": "nas", "driverOption": option}]}
        _, problems = read(spec)
        assert [said in problem for problem in problems] == ([True] if said else []), problems


def test_a_manifest_without_stop_after_gets_a_warning_about_unreachable_nodes():
    (warning,) = find_warnings(build_spec(volumes=(DATA,)))
    assert "cloudless volume release" in warning
    assert not find_warnings(build_spec(volumes=(DATA,), stop_after_s=30.0))
