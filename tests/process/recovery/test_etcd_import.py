"""--import-etcd-data on directories that a real etcd has left. ETCD_BIN chooses etcd's version (real_etcd.py)."""

import fcntl
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import real_etcd
from cluster import ETCD, Cluster, MakeCluster, Node, request, wait_for
from command_line import Cli
from etcd_imports import OPTION, check_config, check_refused, remove_ours, start_etcd, with_etcds_data
from folder_contents import contents
from restores import alone, restore
from v3 import V3, V3Error

pytestmark = pytest.mark.usefixtures("only_own", "needs_real_etcd")

IMPORTED = '"imported the data of etcd"'


def count_imports(cluster: Cluster) -> list[int]:
    return [node.log_tail(9999).count(IMPORTED) for node in cluster.nodes]


def test_one_member_imports_all_once(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, "--bcrypt-cost=4", start=False).nodes[0]
    store = V3(start_etcd(node, "--snapshot-count=5").wait_healthy(60))
    for value in ("first", "second", "third"):
        store.put("k", value)
    store.put("leased", "v", lease=store.grant(3000, lease=7))
    store.compact(3)
    for words in ("user add reader:secret", "role add readers", "user grant-role reader readers"):
        real_etcd.etcdctl(node).ok(*words.split())
    # The database of etcd 3.4 does not count these two as applied.
    store.grant(3000, lease=8)
    store.delete("absent")
    node.terminate(60)
    before = contents(node.data_dir / "member")
    check_refused(node, OPTION)
    assert restore(node.cluster, node.data_dir / "member/snap/db", alone(node.cluster, "restored")).returncode == 0

    node.more_arguments, node.cluster_state = [OPTION], "existing"
    assert "a start imports" in check_config(node)[1]
    node.start().wait_healthy(60)
    assert (store.revision(), store.get("k"), store.get("k", revision=3)) == (5, "third", "second")
    with pytest.raises(V3Error, match="compacted"):
        store.get("k", revision=2)
    assert store.range("leased")[0]["lease"] == "7" and store.time_to_live(8) > 0
    assert "readers" in Cli(node.cluster.binary, node.client_url).ok("user", "get", "reader")
    store.put("k", "newer")
    for node.more_arguments in ([OPTION], []):
        node.kill()
        assert V3(node.start().wait_healthy(60)).get("k") == "newer"
    assert count_imports(node.cluster) == [1] and contents(node.data_dir / "etcd-member") == before
    node.kill()
    shutil.rmtree(node.data_dir / "etcd-member")
    assert V3(node.start().wait_healthy(60)).get("k") == "newer"


def test_a_rollback_to_etcd_without_the_marker_is_noticed(make_cluster: MakeCluster) -> None:
    node = with_etcds_data(make_cluster)
    node.cluster.environment["RALLYPOINT_COMPAT"] = "0.3"
    V3(node.start().wait_healthy(60)).put("k", "ours")
    node.terminate()
    assert V3(start_etcd(node).wait_healthy(60)).get("k") == "etcd"
    V3(node).put("k", "etcd again")
    node.terminate(60)
    check_refused(node, "etcd has run again")
    os.rename(node.data_dir / "member", node.cluster.base / "away")
    assert V3(node.start().wait_healthy(60)).get("k") == "ours"
    remove_ours(node)
    os.rename(node.cluster.base / "away", node.data_dir / "member")
    assert V3(node.start().wait_healthy(60)).get("k") == "etcd again"


def test_a_log_that_was_moved_into_member_is_imported(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    log = node.cluster.base / "log"
    V3(start_etcd(node, f"--wal-dir={log}").wait_healthy(60)).put("k", "etcd")
    node.terminate(60)
    check_refused(node, "Give the --wal-dir that etcd had")
    os.rename(log, node.data_dir / "member/wal")
    node.more_arguments = [f"--wal-dir={log}"]
    assert V3(node.start().wait_healthy(60)).get("k") == "etcd"


def test_the_option_applies_beside_etcds_configuration_file(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = with_etcds_data(make_cluster)
    settings = {
        "name": node.name,
        "data-dir": node.data_dir,
        "listen-client-urls": node.client_url,
        "listen-peer-urls": node.peer_url,
    }
    (tmp_path / "etcd.yml").write_text("".join(f"{key}: {value}\n" for key, value in settings.items()))
    node.start([node.cluster.binary, f"--config-file={tmp_path}/etcd.yml", OPTION])
    assert V3(node.wait_healthy(60)).get("k") == "etcd"


def test_an_etcd_that_runs_or_was_killed_is_refused(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    V3(start_etcd(node, "--backend-batch-interval=1h").wait_healthy(60)).put("k", "only in the log")
    node.kill()
    with open(node.data_dir / "member/snap/db", "rb") as held:
        fcntl.flock(held, fcntl.LOCK_EX)  # as etcd does
        check_refused(node, "in use by a running etcd")
    check_refused(node, "stop it with SIGTERM")
    start_etcd(node).wait_healthy(60).terminate(60)
    assert V3(node.start().wait_healthy(60)).get("k") == "only in the log"


@pytest.mark.parametrize("damage", ["torn", "flipped"])
def test_a_bad_record_hides_no_write_in_etcds_log(make_cluster: MakeCluster, damage: str) -> None:
    node = make_cluster(1, OPTION, start=False).nodes[0]
    V3(start_etcd(node, "--backend-batch-interval=1h").wait_healthy(60)).put("k", "only in the log")
    node.kill()
    with open(next((node.data_dir / "member/wal").glob("*.wal")), "r+b") as log:
        written = log.read(1 << 20).rstrip(b"\0")
        if damage == "torn":  # Only the size and the type of a further entry have reached the disk.
            log.seek((len(written) + 7) // 8 * 8)
            log.write((2048).to_bytes(8, "little") + b"\x08\x02")
        else:
            log.seek(written.index(b"only in the log"))
            log.write(b"O")
    check_refused(node, "stop it with SIGTERM" if damage == "torn" else ".wal is damaged")


@pytest.mark.parametrize("entries_per_snapshot", [2, 1000])
def test_only_v2_keys_that_exist_stop_the_import(make_cluster: MakeCluster, entries_per_snapshot: int) -> None:
    real_etcd.require_server(ETCD)
    node = make_cluster(1, OPTION, start=False).nodes[0]
    options = ("--enable-v2", f"--snapshot-count={entries_per_snapshot}")

    def delete(key: str, **query: str) -> int:
        return request(node.client_port, "DELETE", "/v2/keys" + key, query=query).status

    def refresh_in_time() -> bool:
        node.put("/refreshed", "v", ttl=1)
        return bool(node.put("/refreshed", "", ttl=3000, refresh="true", prevExist="true").status == 200)

    start_etcd(node, *options, server=ETCD).wait_healthy(60)
    for key in ("/kept", "/gone", "/tree/a/b", "/compared"):
        node.put(key, "v")
    wait_for("a refresh within the first TTL", refresh_in_time, 30)
    node.put("/expired", "v", ttl=1)
    node.put("/never", "v", prevExist="true")
    posted = request(node.client_port, "POST", "/v2/keys/queue", form={"value": "v"}).json["node"]["key"]
    assert [delete("/gone"), delete("/tree", recursive="true"), delete("/compared", prevValue="v"), delete(posted)] == [
        200
    ] * 4
    assert delete("/kept", prevValue="other") == 412
    wait_for("the end of a TTL", lambda: node.read("/expired").status == 404, 30)
    node.terminate(60)
    check_refused(node, "etcd has 2 v2 keys")
    assert 'first="/kept /refreshed"' in node.log_tail()
    assert restore(node.cluster, node.data_dir / "member/snap/db", alone(node.cluster, "restored")).returncode == 0
    start_etcd(node, *options, server=ETCD).wait_healthy(60)
    assert [delete("/kept"), delete("/refreshed")] == [200] * 2
    node.terminate(60)
    assert check_config(node)[0] == 0


def test_an_interrupted_import_is_repeated_and_never_leaves_an_empty_store(make_cluster: MakeCluster) -> None:
    node = with_etcds_data(make_cluster)
    (node.data_dir / "identity.part").mkdir()  # The last step fails.
    assert node.start().wait_ended_by_itself(30) == 1 and "can't import" in node.log_tail()
    (node.data_dir / "identity.part").rmdir()
    begun = (node.data_dir / "etcd-import").read_bytes()
    node.cluster.arguments = []
    check_refused(node, OPTION)
    node.cluster.arguments = [OPTION]
    V3(node.start().wait_healthy(60)).put("other", "ours")
    node.kill()
    (node.data_dir / "etcd-import").write_bytes(begun)  # as after a crash just behind that step
    node.start().wait_healthy(60)
    assert (V3(node).get("k"), V3(node).get("other")) == ("etcd", "ours")
    remove_ours(node, "etcd-import")
    code, said = check_config(node)
    assert code == 1 and "was imported before" in said


def test_an_import_that_was_given_up_does_not_count(make_cluster: MakeCluster) -> None:
    node = with_etcds_data(make_cluster)
    (node.data_dir / "identity.part").mkdir()
    assert node.start().wait_ended_by_itself(30) == 1
    (node.data_dir / "identity.part").rmdir()
    os.rename(node.data_dir / "member", node.cluster.base / "away")
    node.start([word for word in node.arguments() if word != OPTION]).wait_healthy(60).kill()
    shutil.rmtree(node.data_dir / "member")
    os.rename(node.cluster.base / "away", node.data_dir / "member")
    assert "which is not imported" in check_config(node)[1]


def test_data_of_ours_wins(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    node.more_arguments = [OPTION]
    V3(node).put("k", "ours")
    node.kill()
    shutil.rmtree(node.data_dir / "member")
    os.rename(with_etcds_data(make_cluster).data_dir / "member", node.data_dir / "member")
    assert V3(node.start().wait_healthy(60)).get("k") == "ours"
    node.wait_logged("which is not imported")


def test_a_snapshot_that_etcdutl_has_restored_to_etcds_default_directory(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    source = make_cluster(1, start=False).nodes[0]
    V3(start_etcd(source).wait_healthy(60)).put("k", "saved")
    real_etcd.etcdctl(source).ok("snapshot", "save", str(tmp_path / "etcd.db"))
    source.kill()
    real_etcd.etcdutl().ok("snapshot", "restore", str(tmp_path / "etcd.db"), f"--data-dir={tmp_path}/n1.etcd")
    node = make_cluster(1, OPTION, start=False).nodes[0]
    node.start([word for word in node.arguments() if word not in ("--data-dir", str(node.data_dir))], cwd=tmp_path)
    assert V3(node.wait_healthy(60)).get("k") == "saved"
    assert sorted(os.listdir(tmp_path / "n1.etcd")) == ["etcd-member", "member"]


@pytest.mark.parametrize("first, second", [("n1.etcd", None), (None, "n1.etcd/")])
def test_a_change_between_the_default_directories_imports_nothing_again(
    make_cluster: MakeCluster, first: str | None, second: str | None
) -> None:
    node = with_etcds_data(make_cluster)
    base = node.cluster.base
    os.rename(node.data_dir, base / "n1.etcd")
    words = [word for word in node.arguments() if word not in ("--data-dir", str(node.data_dir))]

    def start(data_dir: str | None) -> Node:
        return node.start([*words, f"--data-dir={data_dir}"] if data_dir else words, cwd=base)

    V3(start(first).wait_healthy(60)).put("k", "newer")
    node.terminate()
    assert start(second).wait_ended_by_itself(30) == 1
    advised = first or "n1.rallypoint"
    assert f"give --data-dir={advised}." in node.log_tail(1)
    assert V3(start(advised).wait_healthy(60)).get("k") == "newer"


def test_a_directory_with_etcds_default_name_stops_no_start_without_an_import(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    node.terminate()
    os.rename(node.data_dir, node.cluster.base / "n1.etcd")
    words = [word for word in node.arguments() if word not in ("--data-dir", str(node.data_dir))]
    node.start(words, cwd=node.cluster.base).wait_healthy(60)
    assert (node.cluster.base / "n1.rallypoint/identity").exists()


@pytest.mark.parametrize("wrong", ["mistyped", "."])
def test_a_wrong_data_directory_close_to_etcds_is_refused(make_cluster: MakeCluster, wrong: str) -> None:
    node = with_etcds_data(make_cluster)
    right, node.data_dir = node.data_dir, node.data_dir.parent / wrong
    check_refused(node, f"give --data-dir={right}.")


@pytest.fixture(scope="module")
def etcd_of_three() -> Iterator[list[Path]]:
    """The first member was killed before the last write."""
    real_etcd.require_server()
    cluster = Cluster(3, binary=real_etcd.SERVER)
    first, second, third = cluster.nodes
    try:
        for node in (second, third):
            start_etcd(node)
        second.wait_healthy(60)
        V3(start_etcd(first).wait_healthy(60)).put("k", "early")
        first.kill()
        V3(second.wait_healthy(60)).put("k", "late")
        # Elections are frequent with so short a timeout, and etcd fails a linearizable read that meets one.
        wait_for("the last write on n3", lambda: V3(third).get("k", serializable=True) == "late", 60)
        for node in (second, third):
            node.terminate(60)
        yield [node.data_dir / "member" for node in cluster.nodes]
    finally:
        cluster.stop()


def founders_with(make_cluster: MakeCluster, *folders: Path | None) -> Cluster:
    cluster = make_cluster(len(folders), start=False)
    for node, folder in zip(cluster.nodes, folders, strict=True):
        node.cluster_state, node.more_arguments = "existing", [OPTION]
        node.data_dir.mkdir()
        if folder:
            subprocess.run(["cp", "-a", "--sparse=always", folder, node.data_dir], check=True)
    return cluster


def test_three_members_wait_for_each_other_and_take_the_newest_data(
    make_cluster: MakeCluster, etcd_of_three: list[Path]
) -> None:
    cluster = founders_with(make_cluster, *etcd_of_three)
    first, second, third = cluster.nodes
    third.more_arguments = []
    check_refused(third, OPTION)
    first.start()
    second.start().wait_logged("no answer from n3")
    third.more_arguments = [OPTION]
    third.start()
    assert [V3(node.wait_healthy(60)).get("k") for node in cluster.nodes] == ["late"] * 3
    assert count_imports(cluster) in ([0, 1, 0], [0, 0, 1])

    V3(first).put("k", "ours")
    for first.more_arguments, kept in (([], ["etcd-import"]), ([OPTION], [])):
        wait_for(
            "three voters",
            lambda: not any(one.get("isLearner") for one in V3(second).post("/cluster/member/list")["members"]),
            60,
        )
        remove_ours(first, *kept)
        assert V3(first.start().wait_healthy(60)).get("k") == "ours"

    for node in cluster.nodes:
        node.kill()
    remove_ours(first)
    for node in (second, third):
        remove_ours(node, "etcd-import")
        node.cluster_state = "new"
        node.start()
    first.start().wait_logged("n2 has imported data of etcd before")
    second.wait_logged("so this member only joins a running cluster")
    assert sum(count_imports(cluster)) == 1 and not any(node.healthy() for node in cluster.nodes)


@pytest.mark.parametrize("state", ["new", "existing"])
def test_a_founder_with_an_empty_volume_gets_the_data(
    make_cluster: MakeCluster, etcd_of_three: list[Path], state: str
) -> None:
    cluster = founders_with(make_cluster, None, etcd_of_three[0], etcd_of_three[2])
    cluster.nodes[0].cluster_state, cluster.nodes[0].more_arguments = state, []
    assert [V3(node).get("k") for node in cluster.start().nodes] == ["late"] * 3


def test_nobody_imports_while_a_founder_has_data_of_ours(make_cluster: MakeCluster, etcd_of_three: list[Path]) -> None:
    cluster = make_cluster(3)
    cluster.arguments = [OPTION]
    V3(cluster.nodes[0]).put("k", "ours")
    for node, folder in zip(cluster.nodes[1:], etcd_of_three[1:], strict=True):
        remove_ours(node)
        shutil.rmtree(node.data_dir / "member")
        subprocess.run(["cp", "-a", "--sparse=always", folder, node.data_dir], check=True)
    cluster.nodes[0].kill()
    for node in cluster.nodes:
        node.start()
    cluster.nodes[0].wait_logged("If the data of etcd is to replace this cluster's")
    cluster.nodes[1].wait_logged("that cluster has not imported this member's data of etcd")
    assert count_imports(cluster) == [0, 0, 0]


def test_a_folder_beside_other_data_is_never_called_imported(
    make_cluster: MakeCluster, etcd_of_three: list[Path]
) -> None:
    node = make_cluster(3).followers()[0]
    node.more_arguments = [OPTION]
    remove_ours(node)
    shutil.rmtree(node.data_dir / "member")
    subprocess.run(["cp", "-a", "--sparse=always", etcd_of_three[1], node.data_dir], check=True)
    node.start().wait_healthy(60).kill()
    said = check_config(node)[1]
    assert "which is not imported" in said and "can be deleted" not in said


def test_authentication_stays_on(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, OPTION, "--bcrypt-cost=4", start=False).nodes[0]
    V3(start_etcd(node).wait_healthy(60)).put("k", "secret")
    for words in ("user add root:pw", "role add root", "user grant-role root root", "auth enable"):
        real_etcd.etcdctl(node).ok(*words.split())
    with pytest.raises(V3Error):
        V3(node).put("k", "The log has this put, but the database lacks nothing.")
    node.terminate(60)
    node.start().wait_healthy(60)
    with pytest.raises(V3Error, match="user name is empty"):
        V3(node).get("k")
    assert "secret" in Cli(node.cluster.binary, node.client_url).ok("--user=root:pw", "get", "k")


def test_one_of_three_members_does_not_import_alone(make_cluster: MakeCluster, etcd_of_three: list[Path]) -> None:
    check_refused(founders_with(make_cluster, etcd_of_three[0]).nodes[0], "only 1 of etcd's 3 voting members")


def test_a_folder_of_another_cluster_stops_the_import(make_cluster: MakeCluster, etcd_of_three: list[Path]) -> None:
    cluster = founders_with(make_cluster, with_etcds_data(make_cluster).data_dir / "member", *etcd_of_three[1:])
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        node.wait_logged("different etcd clusters")
    first = cluster.nodes[0]
    first.kill()
    shutil.rmtree(first.data_dir / "member")
    assert V3(first.start().wait_healthy(60)).get("k") == "late"


@pytest.mark.skipif(os.geteuid() != 0, reason="it runs the member as another user")
def test_a_folder_must_be_readable_but_not_writable(make_cluster: MakeCluster) -> None:
    node = with_etcds_data(make_cluster)
    node.cluster.base.chmod(0o755)
    node.data_dir.chmod(0o777)
    node.cluster.binary = shutil.copy(node.cluster.binary, node.cluster.base)
    nobody = {"user": 65534, "group": 65534, "extra_groups": []}
    assert node.start(**nobody).wait_ended_by_itself() == 1 and "chown -R 65534" in node.log_tail(1)
    subprocess.run(["chmod", "-R", "a=rX", node.data_dir / "member"], check=True)
    assert V3(node.start(**nobody).wait_healthy(60)).get("k") == "etcd"
