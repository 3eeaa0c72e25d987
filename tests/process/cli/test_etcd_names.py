"""The binary under the names etcd, etcdctl and etcdutl, outside the image."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import real_etcd
from cluster import Cluster

Run = Callable[[str], tuple[int, str]]


@pytest.fixture
def run(binary: str, own: bool, tmp_path: Path) -> Run:
    if not own:
        pytest.skip("about Rallypoint's names")
    for name in ("rallypoint", "etcd", "etcdctl", "etcdutl"):
        (tmp_path / name).symlink_to(binary)

    def call(line: str) -> tuple[int, str]:
        done = subprocess.run(
            f"./{line}".split(), cwd=tmp_path, capture_output=True, text=True, timeout=30, check=False
        )
        return done.returncode, done.stdout + done.stderr

    return call


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        ("etcd --version", 0, "etcd Version: 3.7."),
        ("etcd --version --compat=0.4", 0, "etcd Version: 3.5.33\n"),
        ("etcd --version --etcd-version=v3.6.04", 0, "etcd Version: 3.6.4\n"),
        ("etcd --etcd-version=3.6", 2, "write three numbers"),
        ("etcd version", 0, "rallypoint version: "),
        ("rallypoint /usr/local/bin/etcd -version", 0, "etcd Version: 3.7."),
        ("rallypoint etcdctl version", 0, "etcdctl version: 3.7."),
        ("etcdctl version", 0, "\nAPI version: 3.7\n"),
        ("etcdctl", 0, "Usage:"),
        ("etcdctl --endpoints=127.0.0.1:1", 0, "Usage:"),
        ("etcdctl --data-dir=x", 1, "unknown flag: --data-dir"),
        ("etcdctl --name x", 1, 'unknown command "x"'),
        ("etcdutl version", 0, "etcdutl version: 3.7."),
        ("etcdutl", 0, "Usage: etcdutl"),
        ("etcdutl --data-dir=x", 1, "unknown flag: --data-dir"),
        ("etcdutl defrag --data-dir x", 1, "etcd's own files"),
        ("etcdutl snapshot save x", 1, "Run `etcdctl snapshot save`"),
        ("etcdutl snapshot x", 1, 'unknown command "snapshot x"'),
        ("etcdutl hashkv", 128, "exactly one argument"),
        ("etcdutl hashkv missing.db", 1, "missing.db"),
        ("rallypoint --data-dir=var/etcd --check-config", 0, "data directory var/etcd "),
        ("rallypoint --data-dir=var/rallypoint --check-config", 0, "data directory var/rallypoint "),
        ("rallypoint sh -c etcd", 1, 'unknown command "sh"'),
    ],
)
def test_a_name_selects_the_program(run: Run, tmp_path: Path, line: str, code: int, said: str) -> None:
    ended = run(line)
    assert ended[0] == code and said in ended[1], ended
    assert all(path.is_symlink() for path in tmp_path.iterdir()), "no server has started"


def test_etcdutl_hashes_and_restores_a_backup(run: Run, make_cluster: Callable[..., Cluster]) -> None:
    node = make_cluster(1).nodes[0]
    real_etcd.wait_for_etcds_format(node)
    client = f"etcdctl --endpoints={node.client_url}"
    for line in ("put a 1", "put a 2", "snapshot save backup.db"):
        assert run(f"{client} {line}")[0] == 0
    for revision in (2, 3):
        live = json.loads(run(f"{client} endpoint hashkv --rev={revision} -w json")[1])[0]["HashKV"]["hash"]
        found = json.loads(run(f"etcdutl -w json hashkv backup.db --rev {revision}")[1])
        assert found == {"hash": live, "hashRevision": revision, "compactRevision": -1}
    assert run("etcdutl hashkv backup.db") == (0, f"{live}, 3, -1\n")
    assert json.loads(run("etcdutl snapshot status backup.db -w json")[1])["revision"] == 3
    code, said = run("etcdutl snapshot restore backup.db --data-dir restored")
    assert code == 0 and "revision 3" in said
