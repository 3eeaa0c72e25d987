"""The owners and modes of the files that restores, other commands and starts write into a data directory."""

import itertools
import os
import shutil
import stat
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from cluster import Cluster, Node
from command_line import Cli
from disasters import cli_of
from v3 import V3

USER, GROUP = 1234, 4321
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can write for another user")


@pytest.fixture
def node(make_cluster: Callable[..., Cluster], own: bool) -> Node:
    """A stopped member with an empty directory. Its backup lies beside that."""
    if not own:
        pytest.skip("etcd's binary has no sub-commands")
    node: Node = make_cluster(1).nodes[0]
    V3(node).put("k", "v")
    Cli(node.cluster.binary, node.client_url).ok("snapshot", "save", str(node.cluster.base / "backup.db"))
    node.kill()
    shutil.rmtree(node.data_dir)
    node.data_dir.mkdir()
    return node


def restore(node: Node, *options: str, file: str = "backup.db") -> tuple[int, str, str]:
    cli = Cli(node.cluster.binary, node.client_url)
    return cli("snapshot", "restore", str(node.cluster.base / file), f"--data-dir={node.data_dir}", *options)


def owners_below(folder: Path) -> set[tuple[int, int]]:
    return {(path.lstat().st_uid, path.lstat().st_gid) for path in folder.rglob("*")}


def check_user_can_start(node: Node) -> None:
    node.cluster.base.chmod(0o755)
    program = shutil.copy(node.cluster.binary, node.cluster.base)  # The user may not reach the original.
    node.start([program, *node.arguments()[1:]], user=USER, group=GROUP, extra_groups=[])
    assert V3(node.wait_healthy()).get("k") == "v"


@needs_root
def test_root_restores_for_the_owner_of_the_directory(node: Node) -> None:
    os.chown(node.data_dir, USER, GROUP)
    (node.data_dir / "LOCK").touch()  # An earlier attempt has left it.
    (node.cluster.base / "cut.db").write_bytes((node.cluster.base / "backup.db").read_bytes()[:-1])
    assert restore(node, file="cut.db")[0] == 1 and owners_below(node.data_dir) == {(USER, GROUP)}
    code, out, error = restore(node)
    assert code == 0 and "chown" not in out + error and owners_below(node.data_dir) == {(USER, GROUP)}
    check_user_can_start(node)


@needs_root
def test_a_start_and_commands_of_root_leave_only_files_of_the_owner(node: Node) -> None:
    """Only root can reach the directory and read the backup."""
    os.chown(node.data_dir, USER, GROUP)
    node.cluster.base.chmod(0o700)
    node.more_arguments = [f"--restore-from={node.cluster.base}/backup.db"]
    node.start().wait_healthy(60).kill()
    assert owners_below(node.data_dir) == {(USER, GROUP)}
    for command in (["recover", "--drill"], ["mark-directory", "--undo"]):
        cli_of(node).ok(*command, "--yes", f"--data-dir={node.data_dir}")
        assert owners_below(node.data_dir) == {(USER, GROUP)}
    assert restore(node, "--replace")[0] == 0 and owners_below(node.data_dir) == {(USER, GROUP)}
    node.more_arguments = []
    check_user_can_start(node)


@needs_root
def test_a_member_that_root_has_run_stays_roots(node: Node) -> None:
    node.start().wait_healthy(60).kill()
    os.chown(node.data_dir, USER, GROUP)
    (node.data_dir / "wal").symlink_to((node.data_dir / "wal").rename(node.cluster.base / "other-disk"))
    node.start().wait_healthy(60)
    assert (node.data_dir / "identity").stat().st_uid == 0


@needs_root
def test_a_directory_of_root_is_explained(node: Node) -> None:
    node.data_dir.rmdir()
    advice = restore(node)[1].splitlines()[-1].partition("USER: ")[2]
    subprocess.run(advice.replace("USER:", f"{USER}:{GROUP}").split(), check=True)
    check_user_can_start(node)


@needs_root
def test_links_and_other_files_keep_their_owner(node: Node, tmp_path: Path) -> None:
    os.chown(node.data_dir, USER, GROUP)
    precious = tmp_path / "precious"
    precious.write_text("of root")
    (node.data_dir / "notes").write_text("of root")
    (node.data_dir / "elsewhere").symlink_to(tmp_path)
    for name, link in itertools.product(("LOCK", "identity.part", "known-peers"), (Path.symlink_to, Path.hardlink_to)):
        link(node.data_dir / name, precious)
        for code, _, error in (restore(node), cli_of(node)("recover", f"--data-dir={node.data_dir}")):
            assert code == 1 and "is a link in the directory of another user" in error
        assert node.start().wait_ended_by_itself(30) == 1 and "is a link in the directory" in node.log_tail(1)
        (node.data_dir / name).unlink()
    assert restore(node)[0] == 0
    assert precious.read_text() == "of root"
    assert [path.stat().st_uid for path in (precious, tmp_path, node.data_dir / "notes")] == [0, 0, 0]


@pytest.mark.parametrize(("options", "modes"), [([], {0o700, 0o600}), (["--group-access"], {0o750, 0o640})])
def test_the_group_reads_only_with_group_access(node: Node, options: list[str], modes: set[int]) -> None:
    node.data_dir.rmdir()
    assert restore(node, *options)[0] == 0
    assert {stat.S_IMODE(path.stat().st_mode) for path in (node.data_dir, *node.data_dir.rglob("*"))} == modes
