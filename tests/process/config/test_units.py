"""Commands and members take sizes and times with units, and warn of values that cannot be meant."""

import json
import re
from pathlib import Path

import pytest
from cluster import MakeCluster, wait_for_newest_version
from command_line import Cli


def test_commands_take_times_with_units(make_cluster: MakeCluster, binary: str) -> None:
    cli = Cli(binary, make_cluster(1).nodes[0].client_url, ETCDCTL_COMMAND_TIMEOUT="1 min")
    for ttl, seconds in (("60", 60), ("10m", 600), ("1d12h", 129_600), ("5500ms", 6)):
        assert json.loads(cli.ok("lease", "grant", ttl, "-w", "json"))["TTL"] == seconds
    code, _, error = cli("lease", "grant", "1M")
    assert code == 128 and "such as 10m" in error
    show_lease = f'{binary} lease timetolive "${{ETCD_LOCK_KEY#a/}}"'
    assert "TTL(120s)" in cli.ok("lock", "--ttl", "2m", "a", "--", "sh", "-c", show_lease)
    assert "0s is less than 1s" in cli("lock", "--ttl", "0s", "a", "true")[2]


def test_a_member_serves_its_limits_in_place_of_larger_ones(make_cluster: MakeCluster, binary: str) -> None:
    node = make_cluster(1, "--max-request-bytes=50MiB", "--max-txn-ops=999999", "--initial-cluster-token=").nodes[0]
    cli = Cli(binary, node.client_url, ETCDCTL_COMMAND_TIMEOUT="1m")
    assert cli("put", "k", stdin="x" * (2 << 20))[0] == 0
    code, _, error = cli("put", "k", stdin="x" * (33 << 20))
    assert code == 1 and "larger than 32MiB" in error
    wait_for_newest_version(node)
    assert "probably meant 8MB or 8GB" in cli("quota", "set", "/a/", "--bytes=8")[2]


def test_commands_that_write_files_warn_of_unresolved_names(
    make_cluster: MakeCluster, binary: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli = Cli(binary, make_cluster(1).nodes[0].client_url, ETCDCTL_COMMAND_TIMEOUT="1m")
    monkeypatch.chdir(tmp_path)
    for command, warning in (
        ("snapshot save $DAY.db", "variable"),
        ("snapshot restore $DAY.db --data-dir=~/data", "home directory"),
        ("doctor --bundle='report'", "quotes"),
        ("certs create --dir=~/certs --days=12w", "home directory(?s:.*)84 days"),
    ):
        _, out, error = cli(*command.split())
        assert re.search(warning, error + out), command
    assert all((tmp_path / name).exists() for name in ("$DAY.db", "~/data", "'report'", "~/certs"))
