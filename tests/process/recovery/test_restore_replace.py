"""`snapshot restore --replace` puts a backup in the place of a stopped member's data."""

import itertools
import os
import shutil
import signal
import subprocess

import pytest
from cluster import MakeCluster, Node
from disasters import assert_one_cluster, cli_of, save, set_aside
from folder_contents import content
from self_managed import own_options

pytestmark = pytest.mark.usefixtures("only_own")


def replace(node: Node, source: object, *options: str) -> tuple[int, str, str]:
    return cli_of(node)("snapshot", "restore", str(source), "--replace", *(options or [f"--data-dir={node.data_dir}"]))


def value_after_start(node: Node) -> str:
    value = node.start().wait_healthy(60).read("/k").value
    node.kill()
    return str(value)


@pytest.fixture
def stopped(make_cluster: MakeCluster) -> tuple[Node, str]:
    """The member has the value `later`, and the backup has `saved`."""
    node = make_cluster(1).nodes[0]
    backup = save(node, "saved")
    node.put("/k", "later")
    assert "is in use" in replace(node, backup)[2]
    node.kill()
    return node, backup


def test_the_former_data_is_kept_and_can_return(stopped: tuple[Node, str]) -> None:
    node, backup = stopped
    file = node.cluster.base / "member.yaml"
    file.write_text(f"name: {node.name}\ndata-dir: {node.data_dir}\n")
    code, out, error = replace(node, backup, f"--config-file={file}")
    assert code == 0 and f"{node.data_dir}/retired-1" in out, error
    assert value_after_start(node) == "saved"
    command = [node.cluster.binary, "snapshot", "restore", node.data_dir / "retired-1", "--replace"]
    subprocess.run(command, env={**os.environ, "ETCD_CONFIG_FILE": str(file)}, check=True)
    assert value_after_start(node) == "later"


def test_a_refusal_changes_nothing(stopped: tuple[Node, str]) -> None:
    node, backup = stopped
    before, base = content(node.data_dir), node.cluster.base
    (base / "empty").mkdir()
    for wrong in ("mistyped", "empty"):
        assert "holds no data of a member" in replace(node, backup, f"--data-dir={base / wrong}")[2]
    assert not (base / "mistyped").exists() and not list((base / "empty").iterdir())
    assert "not to other" in replace(node, backup, f"--data-dir={node.data_dir}", "--name=other")[2]
    assert "belongs to a member already" in replace(node, backup, f"--data-dir={node.data_dir}", "--replace=false")[2]
    (base / "cut.db").write_bytes((base / backup).read_bytes()[:-1])
    assert [replace(node, base / name)[0] for name in ("cut.db", "missing.db")] == [1, 1]
    assert content(node.data_dir) == before


def test_a_damaged_member_is_replaced_too(stopped: tuple[Node, str]) -> None:
    node, backup = stopped
    for damage in (lambda path: path.write_text("damaged"), lambda path: path.unlink()):
        damage(node.data_dir / "identity")
        assert replace(node, backup)[0] == 0 and value_after_start(node) == "saved"


def test_members_whose_options_name_no_peers_stay_one_cluster(make_cluster: MakeCluster) -> None:
    nodes = make_cluster(3).nodes
    backup = save(nodes[0], "saved")
    for node in nodes:
        node.kill()
    assert [replace(node, backup)[0] for node in nodes] == [0] * 3
    for node in nodes:
        node.start(own_options(node))
    assert_one_cluster(nodes, "saved")


def test_members_whose_lists_are_of_different_days_stay_one_cluster(make_cluster: MakeCluster) -> None:
    nodes = make_cluster(3).nodes
    backup = save(nodes[0], "saved")
    for node in nodes:
        node.kill()
    for count, node in enumerate(nodes, 1):
        founders = ",".join(f"{other.name}={other.peer_url}" for other in nodes[:count])
        file = node.cluster.base / f"{node.name}.yaml"
        file.write_text(f"name: {node.name}\ndata-dir: {node.data_dir}\ninitial-cluster: {founders}\n")
        assert replace(node, backup, f"--config-file={file}")[0] == 0
        node.start([*own_options(node), f"--initial-cluster={founders}"])
    assert_one_cluster(nodes, "saved")


@pytest.mark.slow
def test_a_crash_leaves_the_former_data_or_the_backup(stopped: tuple[Node, str]) -> None:
    if not shutil.which("strace") or subprocess.run(["strace", "-qo/dev/null", "true"], check=False).returncode != 0:
        pytest.skip("strace must be installed and allowed")
    node, backup = stopped
    original, values = node.data_dir.rename(node.cluster.base / "original"), []
    for count in itertools.count(1):
        subprocess.run(["cp", "-a", "--sparse=always", original, node.data_dir], check=True)
        tracer = ["strace", "-qo/dev/null", "-etrace=/^rename", f"-einject=/^rename:signal=KILL:when={count}"]
        command = [node.cluster.binary, "snapshot", "restore", backup, "--replace", f"--data-dir={node.data_dir}"]
        process = node.start([*tracer, *command]).process
        process.may_end = True
        process.signals_sent.add(signal.SIGKILL)
        code = process.wait(60)
        assert code in (0, -signal.SIGKILL)
        values.append(value_after_start(node))
        assert set_aside(node) == (["retired-1"] if values[-1] == "saved" else [])
        if values[-1] == "saved":
            assert {"identity", "state", "wal"} <= {path.name for path in (node.data_dir / "retired-1").iterdir()}
        if code == 0:
            break
        shutil.rmtree(node.data_dir)
    assert [value for value, _ in itertools.groupby(values)] == ["later", "saved"] and values.count("saved") > 5
