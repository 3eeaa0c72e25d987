"""The files of etcd 3.4.23 in testdata/. tests/process/recovery/test_from_etcd.py describes their keys."""

from cluster import TESTDATA

DATABASE = TESTDATA / "etcd-3.4.23.db.gz"
KILLED = DATABASE.with_name("etcd-3.4.23-killed.tar.xz")
