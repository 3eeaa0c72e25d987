"""What deploy/package writes for a given binary, and what it refuses."""

import os
import re
import shutil
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
from cluster import REPOSITORY
from release.image import split_name
from runc_hosts import attempt, output

PACKAGE = REPOSITORY / "deploy/package"
Packed = Callable[[str, str], Path]


def test_archive_has_a_stripped_program_whose_symbols_are_apart(packed: Packed, binary: str, tmp_path: Path) -> None:
    output("tar", "-xf", packed("tar", "*[0-9].tar.gz"), "-C", tmp_path)
    (folder,) = tmp_path.iterdir()
    program = folder / "rallypoint"
    assert output(program, "version") == output(binary, "version")
    assert output(folder / "etcd-names/etcdctl", "version").startswith("etcdctl version: 3.")
    assert [path.resolve() for path in folder.glob("etcd-names/etcd*")] == [program] * 3
    assert ".symtab" not in output("readelf", "--sections", program)
    assert (folder / "completions/rallypoint.bash").read_text() == output(binary, "completion", "bash")
    assert {"libssl", "librocksdb", "libc6", "Apache-2.0"} <= set(os.listdir(folder / "licenses"))
    assert (folder / "LICENSE").is_file() and (folder / "manual/operations/install.md").is_file()
    for page in [folder / "README.md", *folder.glob("manual/**/*.md")]:
        for link in re.findall(r"\]\(([^):#\s]+)[)#]", page.read_text()):  # A C++ lambda has a space.
            assert (page.parent / link).is_file(), page

    output("tar", "-xf", packed("tar", "*.debug.tar.gz"), "-C", tmp_path)
    assert "Found separate debug info file" in output("readelf", "--debug-dump=links,follow-links", program)
    assert re.search("(?m) [Tt] main$", output("nm", folder / "rallypoint.debug"))


def test_same_input_gives_the_same_bytes(packed: Packed, binary: str, tmp_path: Path) -> None:
    patterns = {
        "tar": "*[0-9].tar.gz",
        "deb": "*.deb",
        "image": "*.oci.tar",
        "image-etcd": "*.oci.tar",
        "chart": "*.tgz",
    }
    first = [packed(*pair) for pair in patterns.items()]
    copy, folder = shutil.copy(binary, tmp_path / "another name"), tmp_path / "other folder"
    command = [PACKAGE, *patterns, "--binary", copy, "--output", folder]
    output(*command, umask=0o077, cwd=tmp_path, env={**os.environ, "TZ": "XXX-9", "RALLYPOINT_WRITE_OUT": "table"})
    assert [path.name for path in first if path.read_bytes() != (folder / path.name).read_bytes()] == []
    checked = re.findall("(.*): OK", output("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=folder))
    assert {*checked, "SHA256SUMS"} == set(os.listdir(folder))


def test_chart_has_all_files_of_its_folder(packed: Packed) -> None:
    tracked = output("git", "ls-files", "rallypoint", cwd=REPOSITORY / "deploy/helm").split()
    with tarfile.open(packed("chart", "*.tgz")) as archive:
        assert {name for name in tracked if "/." not in name} <= set(archive.getnames())
        assert "rallypoint/Chart.yaml" in archive.getnames()


def test_configuration_file_is_valid_with_and_without_its_comment_signs(deb: Path, binary: str, tmp_path: Path) -> None:
    output("dpkg-deb", "--extract", deb, tmp_path)
    text = (tmp_path / "etc/rallypoint/rallypoint.yaml").read_text()
    assert "auto-compaction-retention: 1h" in text.splitlines()
    members = [f"--member=n{i}=10.0.0.{i}" for i in (1, 2, 3)]
    output(binary, "certs", "create", "--dir", tmp_path / "etc/rallypoint", *members)
    (tmp_path / "etc/rallypoint/root-password").write_text("secret\n")
    (tmp_path / "var/log/rallypoint").mkdir(parents=True)
    for variant in (text, re.sub(r"(?m)^#( *[a-z-]+:)", r"\1", text)):
        (tmp_path / "file.yaml").write_text(variant.replace(": /", f": {tmp_path}/"))
        said = output(binary, "--check-config", "--config-file", tmp_path / "file.yaml", env={})
        assert "ignored" not in said and "unknown" not in said


@pytest.mark.parametrize(
    "arguments, message",
    [
        (["rpm"], "there is no artifact 'rpm'; choose from tar, deb"),
        (["image", "--binary", "missing"], "missing is not a file"),
        (["image", "--binary", str(PACKAGE)], "is not a Linux program"),
        (["image", "--binary", sys.executable], "packages bring no libraries"),
        (["image", "--binary", "BINARY", "--architecture", "arm64"], "is for x86_64; leave out --architecture"),
        (["image", "--binary", "BINARY", "--image-name", "Rallypoint"], "is not REPOSITORY[:TAG] in lower case"),
        (["image-etcd", "--binary", "BINARY", "--image-name", "a:" + "1" * 124], "has more than 128 characters"),
    ],
)
def test_bad_input_is_refused_and_writes_nothing(
    binary: str, tmp_path: Path, arguments: list[str], message: str
) -> None:
    done = attempt(PACKAGE, *(binary if word == "BINARY" else word for word in arguments), "--output", tmp_path)
    assert done.returncode != 0 and message in done.stdout and "Traceback" not in done.stdout
    assert os.listdir(tmp_path) == []


def test_image_names_are_completed_as_the_kubelet_completes_them() -> None:
    assert split_name("rallypoint") == ("docker.io/library/rallypoint", None)
    assert split_name("team/rallypoint:v1") == ("docker.io/team/rallypoint", "v1")
    assert split_name("localhost/rallypoint") == ("localhost/rallypoint", None)
    assert split_name("registry:5000/a/rallypoint") == ("registry:5000/a/rallypoint", None)
