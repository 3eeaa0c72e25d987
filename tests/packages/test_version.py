"""All parts have one version, and the binary knows what it was built from."""

import json
import re
from pathlib import Path

import pytest
from cluster import REPOSITORY
from runc_hosts import output

VERSION = re.findall(r"project\(rallypoint VERSION (\S+)", (REPOSITORY / "CMakeLists.txt").read_text())[0]


@pytest.mark.parametrize(
    "path, prefix",
    [
        ("client/python/pyproject.toml", "(?m)^version = "),
        ("client/python/rallypoint/__init__.py", "__version__ = "),
        ("deploy/helm/rallypoint/Chart.yaml", "(?m)^(?:version|appVersion): "),
        ("deploy/compose.yaml", "rallypoint:"),
        ("deploy/Containerfile", "rallypoint[:-]"),
        ("docs/operations/install.md", "(?:rallypoint[:_-]|--version )"),
    ],
)
def test_file_has_the_version_of_the_project(path: str, prefix: str) -> None:
    assert set(re.findall(prefix + r'"?(\d+\.\d+\.\d+)', (REPOSITORY / path).read_text())) == {VERSION}


def test_version_shows_the_commit_and_the_libraries(binary: str) -> None:
    facts = json.loads(output(binary, "version", "-w", "json"))
    assert output(binary, "version").splitlines() == [
        f"rallypoint version: {VERSION}",
        "API version: 3.7",
        f"Commit: {facts['commit']}",
        f"OpenSSL: {facts['openssl_version']}",
        f"RocksDB: {facts['rocksdb_version']}",
    ]
    assert re.fullmatch("[0-9a-f]{12,}(-dirty)?|unknown", facts["commit"])
    assert re.fullmatch(r"\d+\.\d+\.\d+", facts["rocksdb_version"])
    assert f"OpenSSL {facts['openssl_version']} ".encode() in Path(binary).read_bytes()


def test_source_of_the_commit_changes_only_with_the_commit(tmp_path: Path) -> None:
    tree, source = tmp_path / "a tree", tmp_path / "build_info.cc"
    (tree / "unpacked").mkdir(parents=True)

    def git(*arguments: str) -> str:
        return output("git", "-c", "user.name=Test", "-c", "user.email=test@localhost", *arguments, cwd=tree).strip()

    def commit_of(folder: Path) -> str:
        output(
            "cmake",
            f"-DSOURCE={folder}",
            f"-DOUTPUT={source}",
            "-P",
            REPOSITORY / "server/common/system/build_info.cmake",
        )
        return re.findall(r'build_commit\(\) \{ return "(.*)"', source.read_text())[0]

    assert commit_of(tree) == "unknown"
    git("init")
    assert commit_of(tree) == "unknown"
    (tree / "file").write_text("one")
    git("add", "file")
    git("commit", "-m", "one")
    head = git("rev-parse", "HEAD")[:12]
    assert commit_of(tree) == head
    written = source.stat().st_mtime_ns
    (tree / "untracked").touch()
    assert commit_of(tree) == head and source.stat().st_mtime_ns == written
    (tree / "file").write_text("other")
    assert commit_of(tree) == f"{head}-dirty"
    assert commit_of(tree / "unpacked") == "unknown"
