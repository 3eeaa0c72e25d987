"""The images and the compose file. skopeo reads the archives, and runc runs them as Docker would."""

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml
from cluster import REPOSITORY
from images import DATA, Image, Project, isolated
from runc_hosts import Container, Network, attempt, output


def name_of(archive: Path) -> str:
    return json.loads(output("tar", "-xOf", archive, "manifest.json"))[0]["RepoTags"][0]


def test_image_is_under_15_mb(image: Path) -> None:
    assert image.stat().st_size < 15_000_000


def test_image_has_only_the_binary_and_links_to_it(needs_namespaces: None, image: Path, tmp_path: Path) -> None:
    loaded = Image(f"oci-archive:{image}", tmp_path / "oci")
    assert {path.resolve() for path in loaded.root.rglob("*") if not path.is_dir()} == {loaded.root / "rallypoint"}
    assert {"rallypoint 0:0 755", "var/lib/rallypoint 65532:65532 755"} <= set(loaded.entries())
    assert Image(f"docker-archive:{image}", tmp_path / "docker").entries() == loaded.entries()


def test_image_alone_serves_other_hosts_and_keeps_its_data(image: Path, network: Network, tmp_path: Path) -> None:
    loaded = Image(f"oci-archive:{image}", tmp_path / "image")
    member = loaded.run(network, 1, "data")
    assert member.wait() == 1
    assert "RALLYPOINT_ROOT_PASSWORD, or set ALLOW_NONE_AUTHENTICATION=yes" in member.log.read_text()
    member = loaded.run(network, 1, "data", variables=["ALLOW_NONE_AUTHENTICATION=yes"])
    member.await_success("rallypoint", "endpoint", "health")
    put = ["nsenter", f"--net={network.switch.path}", "curl", "-sf", "--noproxy", "*", "-XPUT", "-dvalue=1"]
    output(*put, "http://10.0.0.1:2379/v2/keys/own")
    assert attempt(*put, "-HOrigin: http://foreign", "http://10.0.0.1:2379/v2/keys/foreign").returncode == 22
    assert member.run("rallypoint", "put", "key", "value") == "OK\n"
    assert member.stop() == 0

    # Other arguments replace the image's, and find the same data.
    member = loaded.run(network, 1, "data", ["--listen-client-urls=http://127.0.0.1:2379"])
    member.await_success("rallypoint", "endpoint", "health")
    assert member.run("rallypoint", "get", "key") == "key\nvalue\n"
    assert "environment variable" not in member.log.read_text()


def test_etcd_tag_differs_only_in_its_user(
    needs_namespaces: None, image: Path, etcd_image: Path, tmp_path: Path
) -> None:
    assert name_of(etcd_image) == name_of(image) + "-etcd"
    assert etcd_image.name == image.name.replace("-linux-", "-etcd-linux-")
    plain = Image(f"oci-archive:{image}", tmp_path / "plain")
    as_root = Image(f"oci-archive:{etcd_image}", tmp_path / "etcd")
    assert plain.settings["User"] == "65532:65532"
    assert as_root.settings == {**plain.settings, "User": "0:0"}
    assert set(plain.entries()) ^ set(as_root.entries()) == {f"{DATA[1:]} 65532:65532 755", f"{DATA[1:]} 0:0 755"}


@pytest.mark.parametrize("volume", ["./store:/etcd-data", "store:/etcd-data", f"store:{DATA}"])
def test_etcd_tag_keeps_its_data_without_a_user_line_or_capabilities(
    etcd_image: Path, network: Network, tmp_path: Path, volume: str
) -> None:
    project = Project(Image(f"oci-archive:{etcd_image}", tmp_path / "image"), network, tmp_path)
    # Only the first start needs the word for an open cluster.
    for command, answer, is_open in (("put key value", "OK\n", "yes"), ("get key", "key\nvalue\n", "")):
        member = project.up({"volumes": [volume], "environment": {"ALLOW_NONE_AUTHENTICATION": is_open}})
        member.await_success("etcdctl", "endpoint", "health")
        assert member.run("etcdctl", *command.split()) == answer
        assert member.stop() == 0


@pytest.mark.parametrize("artifact, options", [("image", []), ("image-etcd", ["--build-arg=USER_ID=0"])])
def test_containerfile_builds_the_same_image(
    needs_namespaces: None, packed: Callable[[str, str], Path], tmp_path: Path, artifact: str, options: list[str]
) -> None:
    ours = Image(f"oci-archive:{packed(artifact, '*.oci.tar')}", tmp_path / "ours")
    (tmp_path / "context").mkdir()
    output("tar", "-xf", packed("tar", "*[0-9].tar.gz"), "--strip-components=1", "-C", tmp_path / "context")
    buildah = ["buildah", "--storage-driver=vfs", f"--root={tmp_path}/storage", f"--runroot={tmp_path}/run"]
    target = f"oci:{tmp_path}/built"
    recipe = REPOSITORY / "deploy/Containerfile"
    isolated(*buildah, "build", "--isolation=chroot", *options, "-f", recipe, "-t", target, tmp_path / "context")
    built = Image(target, tmp_path / "theirs")
    assert built.entries() == ours.entries()
    assert {**built.settings, "Labels": None} == {**ours.settings, "Labels": None}


def test_compose_file_runs_three_members(image: Path, network: Network, tmp_path: Path) -> None:
    loaded = Image(f"oci-archive:{image}", tmp_path / "image")
    services = yaml.safe_load((REPOSITORY / "deploy/compose.yaml").read_text())["services"]
    name = name_of(image)
    assert {re.sub(r"\$\{\w+:-(.*)\}", r"\1", service["image"]) for service in services.values()} == {name}
    kind, *health_check = services["n1"]["healthcheck"]["test"]
    assert kind == "CMD"

    def start(number: int) -> Container:
        service = services[f"n{number}"]
        volume, target = service["volumes"][0].split(":")
        assert target == DATA
        variables = [f"{key}={value}" for key, value in service["environment"].items()]
        return loaded.run(network, number, volume, service["command"], variables)

    def start_all() -> list[Container]:
        members = [start(number) for number in (1, 2, 3)]
        for member in members:
            member.await_success(*health_check)
            assert "environment variable" not in member.log.read_text()
        return members

    members = start_all()
    assert members[0].run("rallypoint", "put", "key", "value") == "OK\n"
    assert members[1].run("rallypoint", "endpoint", "health", "--cluster").count("is healthy") == 3
    assert [member.stop() for member in members[1:]] == [0, 0]
    assert members[0].attempt(*health_check, "--command-timeout=500ms").returncode != 0
    assert members[0].stop() == 0
    assert start_all()[2].run("rallypoint", "get", "key") == "key\nvalue\n"
