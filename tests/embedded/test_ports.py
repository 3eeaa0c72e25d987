"""A job's ports serve only that job. Host e never has a part in it."""

import re
import subprocess
import sys

from cluster import find_binary, wait_for
from lan_job import LanJob

TWO = "--nnodes=2", "--rdzv_endpoint=a"
# PyTorch's first two requests: VALIDATE with its magic number, and PING with a number that the store sends back.
PING = """
import socket, struct, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), 30, (sys.argv[3], 0)) as store:
    store.sendall(struct.pack("<BIBI", 0, 0x3C85F7CE, 13, 7))
    try:
        print(store.recv(4) == struct.pack("<I", 7))
    except ConnectionError:
        print(False)
"""


def reaches_store(job, host, worker, source=""):
    (job.folder / "ping.py").write_text(PING)
    answer = job.run(host, f"{sys.executable} ping.py {worker['MASTER_ADDR']} {worker['MASTER_PORT']} '{source}'")
    return {"True\n": True, "False\n": False}[answer]


def command(job, host, *words, user=()):
    done = subprocess.run(
        [*job.on(host), *user, find_binary(), *words], capture_output=True, text=True, timeout=60, check=False
    )
    return done.returncode, done.stdout + done.stderr


def test_master_port_admits_every_address_of_the_round_and_listed_clients(job: LanJob) -> None:
    job.run("b", "ip addr add 10.9.0.200/24 dev eth0")
    job.start("ab", *TWO, "--rdzv_conf=store_clients=10.9.0.100")
    worker = job.next_workers(2)["b"]
    assert reaches_store(job, "b", worker) and reaches_store(job, "b", worker, "10.9.0.200")
    assert reaches_store(job, "d", worker)
    assert not reaches_store(job, "e", worker)
    job.wait_for_output("10.9.0.101 is no machine of this job")
    job.run("b", "ip addr add 10.9.0.201/24 dev eth0")
    assert reaches_store(job, "b", worker, "10.9.0.201")
    job.finish()


def test_the_groups_of_a_lighthouse_share_a_member_and_reach_each_other(job: LanJob) -> None:
    for host in "ab":
        conf = "--rdzv_conf=lighthouse=llama,lighthouse_min_replicas=2"
        job.start(host, "--rdzv_endpoint=a", f"--rdzv_id=group-{host}", conf, script=("worker.py", f"--group={host}"))
    workers = job.next_workers(2)
    assert reaches_store(job, "a", workers["b"]) and reaches_store(job, "b", workers["a"])
    assert not reaches_store(job, "e", workers["b"])
    job.execute(workers["a"], "sys.exit()")
    job.wait_for_output("keeps its member until the other agents have ended", "a")
    job.finish()


def test_silent_strangers_do_not_use_up_the_descriptors(job: LanJob) -> None:
    job.start("ab", *TWO)
    worker = job.next_workers(2)["b"]
    program = f"""
import os, socket, time
held = [socket.create_connection(("a", {worker["MASTER_PORT"]})) for _ in range(900)]
time.sleep(1)
print(len(os.listdir("/proc/{job.agents["a"].pid}/fd")))
"""
    (job.folder / "hold.py").write_text(program)
    assert int(job.run("e", f"{sys.executable} hold.py")) < 600
    assert reaches_store(job, "b", worker)
    job.finish()


def test_a_node_behind_nat_reaches_master_port(job: LanJob) -> None:
    job.run("c", "ip addr add 10.8.0.1/24 dev eth0; sysctl -qw net.ipv4.ip_forward=1")
    job.run("c", "nft 'add table nat; add chain nat out {type nat hook postrouting priority 100;}'")
    job.run("c", "nft add rule nat out ip saddr 10.8.0.2 snat to 10.9.0.99")
    job.run("b", "ip addr flush dev eth0; ip addr add 10.8.0.2/24 dev eth0; ip route add default via 10.8.0.1")
    job.start("ab", *TWO)
    worker = job.next_workers(2)["b"]
    assert reaches_store(job, "b", worker) and not reaches_store(job, "e", worker)
    job.finish()


def test_a_member_needs_the_token_except_from_the_jobs_user_on_its_nodes(job: LanJob) -> None:
    job.start("ab", *TWO, "--log_dir=logs", "--max_restarts=1")
    job.execute(job.next_workers(2)["b"], "raise OSError('no data for ' + os.environ['RALLYPOINT_TOKEN'])")
    job.next_workers(2)
    token = re.search(r"token=([\w-]+)", job.output("b"))[1]
    show = "job", "show", "default", "--endpoints=a:29400"
    assert command(job, "a", *show)[0] == command(job, "b", *show)[0] == 0
    assert command(job, "e", *show, f"--token={token}")[0] == 0
    other_user = "setpriv", "--reuid=65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"
    for code, text in (
        command(job, "e", *show),
        command(job, "e", *show, f"--token={token[:-2]}xx"),
        command(job, "e", "job", "cancel", "default", "--endpoints=a:29400"),
        command(job, "e", "get", "", "--prefix", "--endpoints=a:29400"),
        command(job, "a", *show, user=other_user),
    ):
        assert code == 1 and "token" in text
    job.finish()
    reports = [path.read_text() for path in (job.folder / "logs").glob("rallypoint-*")]
    assert any("no data for TOKEN" in text for text in reports) and not any(token in text for text in reports)

    (job.folder / "finish").unlink()
    job.start("ab", *TWO)
    job.next_workers(2)
    wait_for("the second address", lambda: len(set(re.findall(r"token=([\w-]+)", job.output("b")))) == 2, 30)
    assert command(job, "e", *show, f"--token={token}")[0] == 1
    job.finish()
