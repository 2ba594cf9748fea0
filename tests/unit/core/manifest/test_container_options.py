"""The fields that Compose files need: how they are read and rejected, and their privileges."""

from dataclasses import replace

import pytest

from cloudless.core.identity.privileges import find_privileges
from cloudless.core.manifest import diff_fields, same_task_template
from cloudless.core.manifest.serialization import write_spec
from cloudless.core.manifest.warnings import find_warnings
from cloudless.core.tasks.task_template import with_template
from tests.unit.core.manifest import samples


def read(**fields):
    spec, problems = samples.read({"image": "web:1", **fields})
    assert problems == []
    return spec


def volume(**fields):
    return {"volumes": [{"name": "data", "mountPath": "/data", **fields}]}


def port(**fields):
    return {"ports": [{"name": "http", "containerPort": 80, **fields}]}


def security(**fields):
    return {"securityContext": fields}


OF_CONTAINERS = {
    "tmpfs": {"tmpfs": {"/run": "size=64m,mode=1777,exec", "/tmp": ""}},
    "hostPid": {"hostPid": True},
    "hostIpc": {"hostIpc": True},
    "discoverPorts": {"discoverPorts": True, "aliases": ["www"]},
    "volumes[0].propagation": volume(hostPath="/mnt", propagation="rslave"),
    "securityContext.runAsGroup": security(runAsUser="web", runAsGroup="www-data"),
    "securityContext.supplementalGroups": security(supplementalGroups=["video", 44]),
    "securityContext.options": security(options=["no-new-privileges"]),
    "secrets[0].path": {"secrets": [{"name": "key", "path": "/etc/app/key.pem"}]},
    "readinessProbe.image": {"readinessProbe": {"image": {}}},
    "livenessProbe.image": {"livenessProbe": {"image": {}, "period": 3}},
}
OF_TASKS = {
    **OF_CONTAINERS,
    "command": {"command": [""]},
    "stopSignal": {"stopSignal": "SIGPWR"},
    "volumes[0].claim": volume(persistent=True, claim="db-data", readOnly=True),
    "volumes[0].subPath": volume(persistent=True, subPath="conf/app"),
    "volumes[0].noCopy": volume(noCopy=True),
    "volumes[0].folder": volume(folder="site"),
}
ALL = {
    **OF_TASKS,
    "env.discovery.type": {"env": {"discovery.type": "single-node"}},
    "networks": {"networks": ["back", "cluster"]},
    "ports[].publishAddress": port(publish=8080, publishAddress="127.0.0.1"),
}


@pytest.mark.parametrize("path", ALL)
def test_a_field_is_written_back_and_compared(path):
    spec = read(**ALL[path])
    assert read(**write_spec(spec)) == spec
    assert diff_fields(read(), spec)


@pytest.mark.parametrize("path", OF_CONTAINERS)
def test_a_process_is_refused_what_only_containers_have(path):
    _, problems = samples.read({"command": ["run"], **OF_CONTAINERS[path]})
    assert f"spec.{path}: only the docker executor supports this field" in problems


def test_what_is_pinned_is_compared_and_not_written():
    spec = read(**volume(folder="site"))
    folder = replace(spec, volumes=(replace(spec.volumes[0], folder_digest="ab"),))
    for pinned, path in ((replace(spec, image_digest="ab"), "image (pushed)"), (folder, "volumes[].folder (pushed)")):
        assert diff_fields(spec, pinned) == (path,)
        assert write_spec(pinned) == write_spec(spec)
        assert not same_task_template(spec, pinned)


@pytest.mark.parametrize(
    ("written", "name"), [(15, "SIGTERM"), ("9", "SIGKILL"), ("pwr", "SIGPWR"), (37, "SIGRTMIN+3"), (63, "SIGRTMAX-1")]
)
def test_a_signal_is_known_by_name_or_number(written, name):
    assert read(stopSignal=written).stop_signal == name


def test_other_spellings_come_to_the_same():
    assert read(**volume(hostPath="/mnt", propagation="rprivate")) == read(**volume(hostPath="/mnt"))
    assert read(**volume(folder="site")) == read(**volume(folder="site", readOnly=True))
    options = read(**security(options=["no-new-privileges:true", "label:type:a_t"])).security_context.options
    assert options == ("no-new-privileges", "label=type:a_t")


def test_a_claim_is_for_any_number_of_tasks():
    read(**volume(persistent=True, claim="data"), replicas=3)
    read(**volume(persistent=True, claim="data", shared=True), rollout={"strategy": "BLUE_GREEN"})


@pytest.mark.parametrize(
    ("fields", "begins"),
    [
        (
            volume(persistent=True, claim="data") | {"rollout": {"strategy": "BLUE_GREEN"}},
            "rollout.strategy: the BLUE_GREEN strategy",
        ),
        (volume(claim="data"), "volumes[0].claim: requires `persistent: true`"),
        (volume(persistent=True, claim="db_data"), "volumes[0].claim: must be"),
        (volume(folder="../site"), "volumes[0].folder: must be"),
        (
            volume(folder="site", persistent=True),
            "volumes[0].folder: to copy a folder into a persistent volume, also set `claim`",
        ),
        (volume(folder="site", readOnly=False), "volumes[0].readOnly: must be true"),
        (volume(folder="site", hostPath="/srv"), "volumes[0].hostPath: this field cannot"),
        (volume(folder="site", subPath="a/../../b"), "volumes[0].subPath: must be"),
        (volume(folder="site", subPath="/a"), "volumes[0].subPath: must be"),
        (volume(hostPath="/srv", subPath="a"), "volumes[0].subPath: `subPath` requires"),
        (volume(propagation="rslave"), "volumes[0].propagation: mount propagation requires `hostPath`"),
        (volume(hostPath="/srv", propagation="both"), "volumes[0].propagation: must be one of"),
        ({"tmpfs": {"/a/../b": ""}}, "tmpfs: name"),
        ({"tmpfs": {"/": ""}}, "tmpfs: name"),
        ({"tmpfs": {"/run": "rbind"}}, 'tmpfs./run: the tmpfs option "rbind" is not valid'),
        ({"tmpfs": {"/data": ""}, **volume()}, 'tmpfs./data: the path "/data" is already used by a volume'),
        ({"secrets": [{"name": "a", "path": "key"}]}, "secrets[0].path: must be an absolute path"),
        ({"secrets": [{"name": "a", "path": "/key", "env": "KEY"}]}, "secrets[0].path: this field cannot"),
        ({"secrets": ["a", {"name": "b", "path": "/run/secrets/a"}]}, "secrets[1].path:"),
        (
            security(options=["seccomp=./chrome.json"]),
            'securityContext.options[0]: "seccomp=./chrome.json" refers to a',
        ),
        (security(options=["quick"]), "securityContext.options[0]: must be"),
        (security(supplementalGroups=[-1]), "securityContext.supplementalGroups[0]: must be"),
        (security(runAsGroup="web"), "securityContext.runAsGroup: you must also set `runAsUser`"),
        ({"hostIpc": True, "sysctls": {"kernel.shmmax": 1}}, "sysctls.kernel.shmmax: this sysctl is not allowed"),
        ({"hostNetwork": True, "discoverPorts": True}, "discoverPorts: this field is not allowed"),
        ({"networks": ["Back"]}, "networks[0]: must be"),
        (port(publishAddress="127.0.0.1"), "ports[0].publishAddress: this field requires `publish`"),
        (port(publish=81, publishAddress="::1"), "ports[0].publishAddress: must be the IPv4"),
        ({"readinessProbe": {"image": {}, "exec": {"command": ["a"]}}}, "readinessProbe: must have exactly one"),
        ({"readinessProbe": {"image": {"port": "a"}}}, "readinessProbe.image: unknown field"),
        ({"env": {"a=b": ""}}, "env: name"),
    ],
)
def test_errors_are_reported_by_field(fields, begins):
    _, (problem,) = samples.read({"image": "web:1", **fields})
    assert problem.startswith(f"spec.{begins}")


@pytest.mark.parametrize(
    ("fields", "privilege"),
    [
        ({"hostPid": True}, "hostPid: true"),
        ({"hostIpc": True}, "hostIpc: true"),
        (volume(hostPath="/mnt", propagation="rshared"), "volumes[].propagation: rshared (/mnt)"),
        (security(options=["seccomp:unconfined"]), "securityContext.options: seccomp=unconfined"),
        (security(options=["apparmor=unconfined"]), "securityContext.options: apparmor=unconfined"),
        (security(options=["systempaths=unconfined"]), "securityContext.options: systempaths=unconfined"),
        (security(options=["label=disable"]), "securityContext.options: label=disable"),
        (security(options=["label=type:spc_t"]), "securityContext.options: label=type:spc_t"),
    ],
)
def test_what_leads_to_the_node_is_a_privilege(fields, privilege):
    assert f"spec.{privilege}" in find_privileges(read(**fields))


@pytest.mark.parametrize("path", sorted(ALL.keys() - {"hostPid", "hostIpc", "volumes[0].propagation"}))
def test_the_other_fields_are_ordinary(path):
    assert find_privileges(read(**ALL[path])) == ()


def test_another_claim_is_warned_of_but_neither_a_folder_nor_a_new_name_of_the_same_claim():
    def warned(before, after):
        return find_warnings(read(**after), ["volumes"], read(**before).volumes)

    kept = volume(persistent=True, claim="a")
    assert warned(kept, volume(persistent=True, claim="b"))
    assert not warned(kept, volume(persistent=True, claim="a", name="other"))
    assert not warned(volume(folder="a"), volume(folder="b"))


def test_a_rollback_keeps_the_aliases_of_discovered_ports():
    earlier = read(discoverPorts=True)
    assert with_template(read(**port(), aliases=["www"]), earlier).service.aliases == ("www",)
