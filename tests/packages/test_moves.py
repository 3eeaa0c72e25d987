"""Services that were written for etcd's image or Bitnami's run with ours. They have the shapes of real projects' files."""

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import real_etcd
from cluster import wait_for
from images import Image, Project, health_check
from runc_hosts import SECONDS_MAX, Container, Network, attempt, output

Service = dict[str, Any]
PROBE = {"healthcheck": {"test": ["CMD", "etcdctl", "endpoint", "health"]}}
LISTEN = "--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://n1:2379"
MILVUS = {
    "command": "etcd -advertise-client-urls=http://n1:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /etcd",
    "environment": {"ETCD_AUTO_COMPACTION_MODE": "revision", "ETCD_AUTO_COMPACTION_RETENTION": 1000},
    "volumes": ["./store:/etcd"],
    **PROBE,
}
APISIX = {
    "environment": {
        "ETCD_ENABLE_V2": "true",
        "ALLOW_NONE_AUTHENTICATION": "yes",
        "ETCD_ADVERTISE_CLIENT_URLS": "http://n1:2379",
        "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
    },
    "volumes": ["store:/bitnami/etcd"],
    "healthcheck": {
        "test": "ETCDCTL_API=3 etcdctl --endpoints=${ETCD_ADVERTISE_CLIENT_URLS} endpoint health || exit 1"
    },
}
DYNAMO = {"environment": {"ALLOW_NONE_AUTHENTICATION": "yes"}, **PROBE}
SCRIPT = {"healthcheck": {"test": ["CMD", "/opt/bitnami/scripts/etcd/healthcheck.sh"]}}


@pytest.fixture(scope="module")
def unpacked(needs_namespaces: None, packed: Any, tmp_path_factory: pytest.TempPathFactory) -> Image:
    return Image(f"oci-archive:{packed('image', '*.oci.tar')}", tmp_path_factory.mktemp("image"))


@pytest.fixture
def project(unpacked: Image, network: Network, tmp_path: Path) -> Project:
    return Project(unpacked, network, tmp_path)


def healthy(project: Project, service: Service) -> Container:
    member = project.up(service)
    member.await_success(*health_check(service))
    return member


def refusal(project: Project, service: Service) -> str:
    member = project.up(service)
    assert member.wait() in (1, 2)
    return member.log.read_text().replace('\\"', '"')


def is_open(network: Network) -> bool:
    curl = ["nsenter", f"--net={network.switch.path}", "curl", "-sf", "--noproxy", "*"]
    return attempt(*curl, "-d", '{"key": "YQ=="}', "http://10.0.0.1:2379/v3/kv/range").returncode == 0


def stores_in(project: Project) -> list[str]:
    return [str(path.parent.relative_to(project.folder)) for path in project.folder.rglob("identity")]


def with_variables(service: Service, **variables: str) -> Service:
    return {**service, "environment": {**service.get("environment", {}), **variables}}


def leave_etcds_files(directory: Path) -> None:
    for name in ("wal", "snap"):
        (directory / "member" / name).mkdir(parents=True)
    (directory / "member/snap/db").touch()


@pytest.mark.parametrize(
    "service, place",
    [
        ({**MILVUS, "user": 0}, "store"),
        (APISIX, "store/data"),
        ({**DYNAMO, "command": "etcd --name a", "volumes": ["store:/bitnami/etcd/data"], "user": 1001}, "store"),
        ({**with_variables(APISIX, ETCD_DATA_DIR="/elsewhere"), **SCRIPT}, "store/data"),
        (
            {"command": f"/usr/local/bin/etcd {LISTEN}", "volumes": ["store:/var/lib/etcd"], **PROBE},
            "store/default.etcd",
        ),
        ({"command": f"etcd --data-dir=etcd-data {LISTEN}", "volumes": ["store:/etcd-data"], **PROBE}, "store"),
        ({"entrypoint": f"sh -c 'exec etcd {LISTEN}'", "volumes": ["store:/default.etcd"], **PROBE}, "store"),
    ],
    ids=["milvus", "apisix", "bitnami-command", "bitnami-variable", "default", "relative", "shell"],
)
def test_data_outlives_the_container(project: Project, network: Network, service: Service, place: str) -> None:
    member = healthy(project, service)
    assert is_open(network)
    member.run("etcdctl", "put", "key", "value")
    assert member.stop() == 0
    assert stores_in(project) == [place]
    assert healthy(project, service).run("etcdctl", "get", "key") == "key\nvalue\n"


def test_dynamos_service_needs_no_volume_and_restores_a_backup(project: Project, network: Network) -> None:
    member = healthy(project, DYNAMO)
    assert is_open(network)
    member.run("etcdctl", "put", "key", "value")
    member.run("etcdctl", "snapshot", "save", "/tmp/backup.db")
    assert '"revision":2' in member.run("etcdutl", "snapshot", "status", "/tmp/backup.db", "-w", "json")
    assert "revision 2" in member.run("etcdutl", "snapshot", "restore", "/tmp/backup.db", "--data-dir=/etcd-data")
    piped = member.attempt("/bin/sh", "-c", "etcdctl endpoint health | grep healthy")
    assert piped.returncode == 2 and "no shell" in piped.stdout


def test_vitess_runs_three_members_without_the_entrypoint(project: Project) -> None:
    cluster = ",".join(f"n{i}=http://n{i}:2380" for i in (1, 2, 3))

    def start_all() -> list[Container]:
        members = []
        for i in (1, 2, 3):
            command = f"""--data-dir=/var/etcd --name=n{i} --initial-cluster={cluster} --initial-cluster-state=new
                --listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://n{i}:2380
                --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://n{i}:2379"""
            service = {"entrypoint": "/usr/local/bin/etcd", "command": command, "volumes": [f"n{i}:/var/etcd"]}
            members.append(project.up(with_variables(service, ETCD_MAX_REQUEST_BYTES="8388608", ETCDCTL_API="3"), i))
        for member in members:
            member.await_success("etcdctl", "endpoint", "health")
            member.run("etcdctl", "endpoint", "status")
        return members

    members = start_all()
    members[0].run("etcdctl", "put", "key", "value")
    assert [member.stop() for member in members] == [0, 0, 0]
    assert start_all()[2].run("etcdctl", "get", "key") == "key\nvalue\n"


def test_our_data_keeps_its_place(project: Project) -> None:
    own = {**DYNAMO, "volumes": ["own:/var/lib/rallypoint"]}
    member = healthy(project, own)
    member.run("etcdctl", "put", "key", "value")
    assert member.stop() == 0
    leave_etcds_files(project.folder / "store/data")
    member = healthy(project, {**own, "volumes": [*own["volumes"], "store:/bitnami/etcd"]})
    assert member.run("etcdctl", "get", "key") == "key\nvalue\n"
    assert stores_in(project) == ["own/default.rallypoint"]
    assert "/bitnami/etcd/data holds data of etcd" in member.log.read_text()


def test_a_volume_that_is_added_later_gets_a_warning_until_it_has_the_data(project: Project) -> None:
    own = {**DYNAMO, "volumes": ["own:/var/lib/rallypoint"]}
    member = healthy(project, own)
    member.run("etcdctl", "put", "key", "value")
    assert member.stop() == 0
    both = {**own, "volumes": [*own["volumes"], "store:/bitnami/etcd"]}
    member = healthy(project, both)
    assert member.stop() == 0
    assert "the volume for /bitnami/etcd/data is not used" in member.log.read_text()
    (project.folder / "own/default.rallypoint").rename(project.folder / "store/data")
    assert healthy(project, both).run("etcdctl", "get", "key") == "key\nvalue\n"


def test_etcds_default_directory_in_the_working_directory_is_used(project: Project) -> None:
    member = healthy(project, {**DYNAMO, "volumes": ["store:/data"]})
    member.run("etcdctl", "put", "key", "value")
    member.run("etcdctl", "snapshot", "save", "/tmp/backup.db")
    member.run("etcdutl", "snapshot", "restore", "/tmp/backup.db", "--data-dir=/data/default.etcd")
    assert member.stop() == 0
    service = {"command": "etcd", "working_dir": "/data", "volumes": ["store:/data"], **PROBE}
    assert healthy(project, service).run("etcdctl", "get", "key") == "key\nvalue\n"


@pytest.mark.parametrize("user", [65532, 1001])  # The second may not write the directory that would be used instead.
def test_no_empty_store_is_served_beside_an_imported_directory(project: Project, user: int) -> None:
    service = {**MILVUS, "volumes": ["store:/etcd"], "user": user}
    assert healthy(project, service).stop() == 0
    (project.folder / "store/etcd-member").mkdir()  # as after an import
    del service["command"]
    assert "To go on with that, give --data-dir=/etcd" in refusal(project, service)
    assert stores_in(project) == ["store"]


@pytest.mark.parametrize(
    "command, target, below, mode, named",
    [
        ("--image-defaults", "/bitnami/etcd", "data", 0o777, "/bitnami/etcd/data/member"),
        ("--image-defaults", "/bitnami/etcd", "data", 0o700, 'user: "1001"'),
        ("--image-defaults", "/bitnami/etcd/data", "data", 0o777, "--data-dir=/bitnami/etcd/data/data"),
        ("etcd", "/var/lib/etcd", "other.etcd", 0o777, "--data-dir=/var/lib/etcd/other.etcd"),
        ("etcd --data-dir=/var/lib/rallypoint", "/etcd-data", "", 0o777, "--data-dir=/etcd-data"),
        ("etcd --data-dir=/var/lib/rallypoint", "/a.etcd", "", 0o700, "/a.etcd may hold data of etcd"),
    ],
)
def test_no_empty_store_is_served_beside_etcds_data(
    project: Project, command: str, target: str, below: str, mode: int, named: str
) -> None:
    directory = project.folder / "store" / below
    leave_etcds_files(directory)
    (project.folder / "store").chmod(0o777)
    shutil.chown(directory, 1001)
    directory.chmod(mode)
    assert named in refusal(project, {"command": command, "volumes": [f"store:{target}"]})
    assert stores_in(project) == []


@pytest.mark.parametrize(
    "service, named",
    [
        (MILVUS, ['user: "0"', "fsGroup", "`chown -R 65532` on what is mounted at /etcd"]),
        ({"command": "etcd --data-dir=/own-place"}, ["/own-place is in no volume", 'user: "0"']),
        ({"command": "etcd --data-dir=/etcd", "read_only": True}, ["mount a writable volume at /etcd"]),
        ({"environment": {"ALLOW_NONE_AUTHENTICATION": "no"}}, ["RALLYPOINT_ROOT_PASSWORD", "=yes"]),
        (with_variables(DYNAMO, ETCD_START_FROM_SNAPSHOT="yes", ETCD_INIT_SNAPSHOT_FILENAME="a"), ["/init-snapshot/a"]),
        ({"command": "/opt/bitnami/scripts/etcd/snapshot.sh"}, ["can't run snapshot.sh"]),
    ],
)
def test_a_refusal_names_the_remedy(project: Project, service: Service, named: list[str]) -> None:
    said = refusal(project, service)
    assert [text for text in named if text not in said] == [], said


def test_bitnamis_script_checks_a_member_with_tls_and_a_password(project: Project, binary: str) -> None:
    output(binary, "certs", "create", "--dir", project.folder / "certs", "--member", "n1=10.0.0.1")
    (project.folder / "certs").chmod(0o755)
    service = with_variables(
        {"volumes": ["./certs:/certs"], **SCRIPT},
        ETCD_ROOT_PASSWORD="secret",
        ETCD_BCRYPT_COST="4",
        ETCD_CERT_FILE="/certs/n1.crt",
        ETCD_KEY_FILE="/certs/n1.key",
        ETCD_CFG_TRUSTED_CA_FILE="/certs/ca.crt",
    )
    assert "`chown -R 65532` on what is mounted at /certs/n1.key" in refusal(project, service)
    member = healthy(project, {**service, "user": 0, "volumes": ["./certs:/certs", "./store:/etcd-data"]})
    anonymous = ["etcdctl", "--endpoints=https://10.0.0.1:2379", "--cacert=/certs/ca.crt", "endpoint", "health"]
    assert "certificate" in member.attempt(*anonymous, "--command-timeout=500ms").stdout


def test_bitnamis_configuration_file_replaces_the_open_defaults(project: Project, network: Network) -> None:
    (project.folder / "etcd.yaml").write_text("name: from-file\n")
    volumes = ["store:/bitnami/etcd", "./etcd.yaml:/opt/bitnami/etcd/conf/etcd.yaml"]
    member = healthy(project, {**DYNAMO, **SCRIPT, "command": "/opt/bitnami/scripts/etcd/run.sh", "volumes": volumes})
    assert "from-file" in member.run("etcdctl", "member", "list")
    assert not is_open(network)
    assert stores_in(project) == ["store/data"]


def test_bitnamis_configuration_file_cancels_no_restore(project: Project) -> None:
    (project.folder / "etcd.yaml").write_text("name: from-file\n")
    service = {**DYNAMO, "volumes": ["store:/bitnami/etcd", "./etcd.yaml:/opt/bitnami/etcd/conf/etcd.yaml"]}
    restoring = with_variables(service, ETCD_START_FROM_SNAPSHOT="yes", ETCD_INIT_SNAPSHOT_FILENAME="missing.db")
    assert "/init-snapshot/missing.db" in refusal(project, restoring)


def test_bitnamis_settings_do_not_abandon_data_of_ours(project: Project) -> None:
    service = {**DYNAMO, **PROBE, "volumes": ["store:/var/lib/rallypoint"]}
    assert healthy(project, service).stop() == 0
    assert "default.rallypoint holds data" in refusal(project, with_variables(service, ETCD_CFG_NAME="other"))


def test_etcds_command_stays_on_loopback(project: Project, network: Network) -> None:
    service = {"command": "etcd", "volumes": ["store:/var/lib/etcd"], **PROBE}
    for variables in ({}, {"ALLOW_NONE_AUTHENTICATION": "no"}):
        member = healthy(project, with_variables(service, **variables))
        assert not is_open(network)
        assert member.stop() == 0


@pytest.mark.parametrize("variable", ["ETCD_IMPORT_ETCD_DATA", "RALLYPOINT_IMPORT_ETCD_DATA"])
def test_three_lines_take_over_bitnamis_volume(project: Project, network: Network, variable: str) -> None:
    real_etcd.require_server()
    inside = ["nsenter", f"--net={network.switch.path}"]
    command = [*inside, real_etcd.SERVER, f"--data-dir={project.folder}/store/data"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as etcd:
        try:
            put = [*inside, real_etcd.FOLDER / "etcdctl", "put", "key", "value"]
            wait_for("etcd stores a key", lambda: attempt(*put).returncode == 0, SECONDS_MAX)
        finally:
            etcd.terminate()
    output("chown", "-R", "1001:0", project.folder / "store")

    service = {**APISIX, "user": 1001}
    assert "--import-etcd-data" in refusal(project, service)
    member = healthy(project, with_variables(service, **{variable: "true"}))
    assert member.run("etcdctl", "get", "key") == "key\nvalue\n"
    member.run("etcdctl", "put", "key", "newer")
    assert member.stop() == 0
    assert healthy(project, service).run("etcdctl", "get", "key") == "key\nnewer\n"


@pytest.mark.parametrize(
    "is_prepared, variables, place",
    [
        (False, {"RALLYPOINT_IN_IMAGE": "1"}, "./default.rallypoint"),
        (True, {"RALLYPOINT_IN_IMAGE": "1"}, "/bitnami/etcd/data"),
        (True, {}, "./default.rallypoint"),
    ],
)
def test_without_mounts_a_prepared_folder_counts_only_in_the_image(
    unpacked: Image, tmp_path: Path, is_prepared: bool, variables: dict[str, str], place: str
) -> None:
    output("cp", "-al", unpacked.root, tmp_path / "root")
    if is_prepared:
        (tmp_path / "root/bitnami/etcd").chmod(0o777)
    enter = [str(shutil.which("unshare")), f"--root={tmp_path}/root", f"--wd={unpacked.settings['WorkingDir']}"]
    assert f"data directory {place} is valid" in output(*enter, "/usr/local/bin/etcd", "--check-config", env=variables)
