"""Commands that were written for c10d, and what an agent says if it cannot start."""

import pathlib
import re
import sys

import pytest
from cluster import find_binary, wait_for
from lan_job import LanJob
from processes import Process


def member_addresses(job: LanJob, host: str) -> set[str]:
    lines = [line for line in job.run(host, "ss -Hltnp").splitlines() if '("rallypoint",' in line]
    return {line.split()[3] for line in lines}


def test_jobs_without_an_endpoint_stay_apart_on_loopback_and_inherit_no_settings(job: LanJob) -> None:
    (job.folder / "real.yaml").write_text("data-dir: real\n")
    job.start(["a"], ETCD_CONFIG_FILE="real.yaml", RALLYPOINT_ENDPOINTS="b:2379")
    job.start(["a2"], "--rdzv_endpoint=localhost:0", RALLYPOINT_LISTEN_METRICS_URLS="http://0.0.0.0:9000")
    assert [worker["WORLD_SIZE"] for worker in job.next_workers(2).values()] == ["1", "1"]
    listeners = [line.split()[3] for line in job.run("a", "ss -Hltn").splitlines()]
    assert {address.rpartition(":")[0] for address in listeners} <= {"127.0.0.1", "[::1]"}
    assert len(member_addresses(job, "a")) == 2
    job.finish()
    assert not (job.folder / "real").exists()
    assert job.output().count("job default succeeded after 1 round") == 2


def test_one_of_the_agents_on_the_host_starts_the_member_when_its_name_is_known(job: LanJob) -> None:
    job.start(["a", "a2", "b"], "--nnodes=3", "--rdzv_endpoint=late.example")
    job.wait_for_output("no member runs at late.example:29400 (its name is not known)", "a")
    with open(job.folder / "hosts", "a") as file:
        file.write("10.9.0.97 late.example\n")
    job.next_workers(3)
    assert int(job.run("a", "du -sm a").split()[0]) < 48  # TMPDIR may be in memory; 32 MiB are spare.
    assert (len(job.members("a")), job.members("b")) == (1, [])
    assert member_addresses(job, "a") <= {"0.0.0.0:29400", "[::]:29400"}
    job.finish()


def test_a_job_survives_the_clearing_of_shared_memory(job: LanJob) -> None:
    job.start("a", "--rdzv_endpoint=a")
    job.next_workers(1)
    assert [folder.parent for folder in job.member_folders("a")] == [job.folder / "a"]
    job.run("a", "find /dev/shm -mindepth 1 -delete")
    job.finish()
    assert "succeeded after 1 round" in job.output()


def test_the_member_takes_writes_while_the_workers_fill_its_disk(job: LanJob) -> None:
    job.start("a", "--rdzv_endpoint=a", "--rdzv_conf=member_dir=/dev/shm")
    job.next_workers(1)
    job.run("a", "fallocate -l $(df -B1 --output=avail /dev/shm | tail -1) /dev/shm/batches")
    wait_for("the member frees room", lambda: int(job.run("a", "stat -f -c %a /dev/shm")) > 0, 30)
    put = f"head -c 300000 /dev/urandom | {find_binary()} put --endpoints=a:29400 key$number"
    job.run("a", f"for number in $(seq 20); do {put}; done")
    job.finish()
    assert "is full" not in job.output()


def test_an_endpoint_that_matches_no_node_is_named(job: LanJob) -> None:
    job.start("b", "--rdzv_endpoint=a", "--rdzv_conf=join_timeout=2")
    assert job.exit_codes() == [1]
    assert re.search("no member runs at a:29400 .* must name a node of this job.* This machine is b", job.output())


def test_a_port_in_use_and_an_ordinary_cluster_are_refused(job: LanJob) -> None:
    command = [find_binary(), "--listen-client-urls=http://0.0.0.0:4001", "--log-outputs=cluster.txt"]
    with Process([*job.on("a"), *command]) as cluster:
        try:
            wait_for("the cluster listens", lambda: "0.0.0.0:4001" in member_addresses(job, "a"), 30)
            job.start("a", "--rdzv_endpoint=a:4000,c:4000,d:4000")
            job.start("b", "--rdzv_endpoint=a:4001")
            assert job.exit_codes() == [1, 1]
            assert "default" not in job.run("a", f"{find_binary()} job list --endpoints=a:4001")
        finally:
            cluster.kill()
    assert "cannot open port 4001, which the member at a:4000 needs for its peers: another program" in job.output("a")
    assert "port 4001 on a is in use by a server that is not an embedded member" in job.output("b")
    job.wait_until_clean("ab")


@pytest.mark.parametrize("options", ["--rdzv_endpoint=a,b,c", "--rdzv_endpoint=meet --rdzv_conf=store_type=file"])
def test_a_program_launches_twice_in_a_row(job: LanJob, tmp_path: pathlib.Path, options: str) -> None:
    (tmp_path / "meet.rallypoint").write_text("e:1")  # as a killed launch leaves it
    (tmp_path / "twice.py").write_text("from torch.distributed.run import main\nmain()\nmain()\n")
    (tmp_path / "finish").touch()
    job.launcher = [sys.executable, "twice.py"]
    job.start("abcd", "--nnodes=4", *options.split())
    job.finish()
    assert [sorted(job.next_workers(4)) for _ in range(2)] == [list("abcd")] * 2
    assert job.output().count("job default succeeded after 1 round") == 2


def test_a_long_read_timeout_extends_the_wait_for_the_host(job: LanJob) -> None:
    job.start("b", "--rdzv_endpoint=a", "--rdzv_conf=join_timeout=1,read_timeout=7")
    assert job.exit_codes() == [1]
    assert "no workers here after" in job.output() and "no start in 7 s (read_timeout)" in job.output()


@pytest.mark.parametrize(
    ("endpoint", "expected"),
    [
        ("both", {"a": "10.9.0.97", "b": "10.9.0.97", "c": "both"}),
        pytest.param("[2001:db8::a]", dict.fromkeys("abc", "both"), marks=pytest.mark.variant),
    ],
)
def test_the_master_address_fits_into_a_url_on_hosts_with_ipv6(
    job: LanJob, endpoint: str, expected: dict[str, str]
) -> None:
    for host in "abc":
        job.run(host, f"ip addr add 2001:db8::{host}/64 dev eth0 nodad")
    job.run("c", "ip -4 addr flush dev eth0")
    with open(job.folder / "hosts", "a") as file:
        file.write("2001:db8::a both\n10.9.0.97 both\n")
    job.start("abc", "--nnodes=3", f"--rdzv_endpoint={endpoint}")
    assert {name: worker["MASTER_ADDR"] for name, worker in job.next_workers(3).items()} == expected
    job.finish()
