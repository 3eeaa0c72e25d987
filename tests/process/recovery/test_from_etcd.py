"""From etcd to this program: a directory with etcd's data is never covered by an empty store, and its keys can be taken over.

testdata/etcd-3.4.23.db.gz is what `etcdctl snapshot save` made of 622 revisions: 400 keys many/N, half of them written twice, a few
deleted; a large key, one of all bytes, one with lease 77, a transaction; compacted at 500, and one key after that.

testdata/etcd-3.4.23-killed.tar.xz is the data of an etcd that was killed: the keys early/1 to early/5 are in its database, late/1 to
late/12 are only in its log.
"""

import base64
import fcntl
import gzip
import random
import shutil
import tarfile

import pytest
from etcd_samples import DATABASE, KILLED
from folder_contents import content
from refused_starts import check_refused, run_to_end, single
from restores import restore_without_token
from v3 import V3, V3Error

pytestmark = pytest.mark.usefixtures("only_own")

DIGEST_BYTES = 32  # behind what was saved; the file of a running etcd has none


@pytest.fixture
def etcds_data(tmp_path):
    """A data directory as etcd leaves it."""
    member = tmp_path / "etcd" / "member"
    (member / "snap").mkdir(parents=True)
    (member / "wal").mkdir()
    (member / "snap" / "db").write_bytes(gzip.decompress(DATABASE.read_bytes())[:-DIGEST_BYTES])
    (member / "wal" / "0000000000000000-0000000000000000.wal").write_bytes(bytes(1000))
    return tmp_path / "etcd"


@pytest.mark.parametrize("below", ["", "member"])
def test_a_directory_with_etcds_data_is_refused_and_left_alone(binary, etcds_data, below):
    before = content(etcds_data)
    check_refused(single(binary, etcds_data / below), "etcd", "snapshot restore", str(etcds_data / "member/snap/db"))
    status, said = run_to_end(
        [binary, "snapshot", "restore", str(etcds_data / "member/snap/db"), "--data-dir", str(etcds_data / below)]
    )
    assert status == 1 and "holds data of etcd" in said
    assert content(etcds_data) == before


def test_etcds_default_directory_is_noticed(binary, etcds_data, tmp_path):
    etcds_data.rename(tmp_path / "default.etcd")
    command = [argument for argument in single(binary, "-") if argument not in ("--data-dir", "-")]
    status, said = run_to_end(command, cwd=tmp_path)
    assert status == 1 and "default.etcd/member holds data of etcd" in said


@pytest.mark.parametrize("name", ["wal/00000001", "state/terraform.tfstate"])
def test_files_of_other_programs_are_not_deleted(binary, tmp_path, name):
    file = tmp_path / "data" / name
    file.parent.mkdir(parents=True)
    file.write_text("precious")
    check_refused(single(binary, tmp_path / "data"), str(file))
    assert file.read_text() == "precious"


def test_a_directory_whose_identity_was_lost_is_not_begun_anew(make_cluster, tmp_path):
    node = make_cluster(1).nodes[0]
    node.put("/kept", "x")
    node.terminate()
    identity = (node.data_dir / "identity").read_bytes()
    (node.data_dir / "identity").unlink()
    for prepared in sorted((node.data_dir / "wal").iterdir())[1:]:  # as if there had been no time to make it
        prepared.unlink()
    before = content(node.data_dir)
    check_refused(node.arguments(), str(node.data_dir / "identity"))
    (tmp_path / "etcd.db").write_bytes(gzip.decompress(DATABASE.read_bytes()))
    assert "identity is missing" in restore_without_token(node, tmp_path / "etcd.db").stderr
    assert content(node.data_dir) == before
    (node.data_dir / "identity").write_bytes(identity)
    node.start().wait_healthy()
    assert node.read("/kept").value == "x"


def test_a_state_without_identity_and_log_is_not_deleted(make_cluster, tmp_path):
    node = make_cluster(1, start=False).nodes[0]
    (tmp_path / "etcd.db").write_bytes(gzip.decompress(DATABASE.read_bytes()))
    assert restore_without_token(node, tmp_path / "etcd.db").returncode == 0
    (node.data_dir / "identity").unlink()
    shutil.rmtree(node.data_dir / "wal")
    before = content(node.data_dir)
    check_refused(node.arguments(), "holds the state of a member")
    assert content(node.data_dir) == before


@pytest.mark.parametrize("saved", [True, False])
def test_etcds_keys_come_with_revisions_history_and_leases(make_cluster, etcds_data, tmp_path, saved):
    node = make_cluster(1, start=False).nodes[0]
    file = etcds_data / "member/snap/db"
    if saved:
        file = tmp_path / "saved.db"
        file.write_bytes(gzip.decompress(DATABASE.read_bytes()))
    said = restore_without_token(node, file)
    assert said.returncode == 0, said.stderr
    node.start().wait_healthy()
    store = V3(node)
    assert store.revision() > 10**9 and "revision 622" in said.stdout
    assert len(store.range("\0", "\0", limit=1000)) == 401
    assert store.get("many/0002") == "second 2" and store.get("many/0300") is None
    assert store.get("many/0302", revision=505) == "first 302", "it was written again at 561"
    with pytest.raises(V3Error, match="compacted"):
        store.get("many/0002", revision=499)
    assert store.get("large") == "0123456789abcdef" * 1500
    pair = store.range("leased")[0]
    assert (pair["create_revision"], pair["mod_revision"], pair["version"], pair["lease"]) == ("7", "620", "2", "77")
    assert 0 < store.time_to_live(77) <= 5000
    assert store.get("txn/b") == "2" and store.get("many/0001") is None and store.get("after") == "compaction"
    every_byte = store.range(bytes(range(256)))[0]
    assert base64.b64decode(every_byte["value"]) == bytes(range(255, -1, -1))

    store.revoke(77)
    assert store.get("leased") is None
    store.put("many/0002", "third")
    assert int(store.range("many/0002")[0]["version"]) == 3
    store.compact(store.revision())
    node.kill()
    node.start().wait_healthy()
    assert V3(node).get("many/0002") == "third" and V3(node).get("many/0004") == "second 4"


def test_a_database_in_use_is_refused(make_cluster, etcds_data):
    node = make_cluster(1, start=False).nodes[0]
    with open(etcds_data / "member/snap/db", "rb") as held:
        fcntl.flock(held, fcntl.LOCK_EX)  # as etcd does
        said = restore_without_token(node, held.name)
    assert said.returncode == 1 and "in use by a running etcd" in said.stderr
    assert restore_without_token(node, etcds_data / "member/snap/db").returncode == 0


def test_writes_that_etcd_had_only_in_its_log_are_not_left_behind_silently(make_cluster, tmp_path):
    with tarfile.open(KILLED) as archive:
        archive.extractall(tmp_path)
    node = make_cluster(1, start=False).nodes[0]
    said = restore_without_token(node, tmp_path / "member/snap/db")
    assert said.returncode == 1 and "lacks the last 12 writes" in said.stderr and "stop it with SIGTERM" in said.stderr
    copy = tmp_path / "copy.db"
    copy.write_bytes((tmp_path / "member/snap/db").read_bytes())
    assert restore_without_token(node, copy).returncode == 0
    node.start().wait_healthy()
    assert len(V3(node).range("\0", "\0")) == 5


def test_a_damaged_database_ends_in_a_message(make_cluster, etcds_data, tmp_path):
    """Its pages have no checksums, so some damage is not noticed; but nothing may crash or hang."""
    good = (etcds_data / "member/snap/db").read_bytes()
    chance = random.Random(7)
    refused = 0
    for number in range(40):
        bad = bytearray(good[: chance.choice([len(good), len(good) // 2, 5000, 100])])
        for _ in range(chance.choice([1, 10, 1000])):
            bad[chance.randrange(32, len(bad))] = chance.choice([0, 1, 0xFF, chance.randrange(256)])
        (tmp_path / "bad").write_bytes(bad)
        node = make_cluster(1, start=False).nodes[0]
        said = restore_without_token(node, tmp_path / "bad")
        assert said.returncode in (0, 1), f"number {number}: {said}"
        refused += said.returncode
    assert refused > 20
