"""Unmodified torchft with the cluster's Lighthouse. These tests need torchft in RALLYPOINT_TORCH_PYTHON."""

import collections
import concurrent.futures
import contextlib
import os
import pathlib
import random
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import real_etcd
from cluster import Cluster, Node, request, wait_for
from grpc_client import Call
from lighthouse_clients import Replicas, cli_for, member, serve, show
from peer_relays import PeerRelays
from rally import RallyError
from rally import call as gateway_call
from training import EXAMPLE, PYTHON, Training

FIND_TORCHFT = "import importlib.util, sys; sys.exit(importlib.util.find_spec('torchft') is None)"
pytestmark = pytest.mark.skipif(
    subprocess.run([PYTHON, "-c", FIND_TORCHFT], check=False).returncode != 0,
    reason="RALLYPOINT_TORCH_PYTHON has no torchft",
)
Figure = Callable[[str], None]


def steps_of(group: Training) -> list[tuple[int, int, str]]:
    """The number, the participants and the weights of each step that the group has committed."""
    found = re.findall(r"step (\d+): (\d+) groups, weights (-?\d+\.\d{6})", group.output())
    return [(int(step), int(groups), weights) for step, groups, weights in found]


def agreed_leader(cluster: Cluster) -> Node:
    """A member that was just away may still think that it leads."""

    def find() -> Node | None:
        claims = [node for node in cluster.nodes if node.is_leader()]
        return claims[0] if len(claims) == 1 and all(node.healthy() for node in cluster.nodes) else None

    return wait_for("one leader of all members", find, 60)


def test_torchft_trains_on_while_groups_and_leaders_fail(
    make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path, figure: Figure
) -> None:
    cluster = make_cluster(3, start=False)
    with contextlib.ExitStack() as stack:
        relays = stack.enter_context(contextlib.closing(PeerRelays(cluster)))
        cli = cli_for(cluster.start().nodes)
        real_etcd.wait_for_etcds_format(cluster.leader())
        script = [str(EXAMPLE.with_name("torchft_training.py")), "--steps=1000000", "--pause=0.05"]
        groups: list[Training] = []
        ids: list[int] = []

        def start_group() -> Training:
            run, conf = f"group-{len(groups)}", "lighthouse=job,lighthouse_min_replicas=1,node_address=127.0.0.1"
            groups.append(Training(tmp_path / run, "1", cli.endpoints, run, conf=conf, script=script))
            stack.callback(groups[-1].stop)
            groups[-1].start_agent("node")
            return groups[-1]

        def trains_on(after: str, *living: Training) -> None:
            def asked_steps() -> list[int]:
                return [int(row["step"]) for row in (show(cli, "job") or {}).get("replicas", []) if "step" in row]

            # The logs lag, so only the leader can tell which steps come after the fault.
            began = time.monotonic()
            reached = max(wait_for(f"a request after {after}", asked_steps, 240))

            def has_trained() -> bool:
                recent = [[size for step, size, _ in steps_of(group) if step > reached][-5:] for group in living]
                return recent == [[len(living)] * 5] * len(living)

            wait_for(f"five steps of {len(living)} groups after {after}", has_trained, 240)
            figure(f"five steps within {time.monotonic() - began:.1f} s after {after}")
            ids.append(int(wait_for("the quorum", lambda: show(cli, "job"), 60)["quorum_id"]))

        first, second = start_group(), start_group()
        trains_on("the start", first, second)
        (leader := agreed_leader(cluster)).kill()
        trains_on("the leader was killed", first, second)
        leader.start().wait_healthy()
        relays.cut_off(agreed_leader(cluster))
        trains_on("the leader was cut off", first, second)
        relays.heal()
        (leader := agreed_leader(cluster)).pause()
        trains_on("the leader was stopped", first, second)
        leader.resume()
        second.kill_agent("node")
        trains_on("a group was killed", first)
        third = start_group()
        trains_on("a group was started", first, third)
        agreed_leader(cluster).kill()
        first.kill_agent("node")
        trains_on("a group and the leader were killed together", third)

        figure(f"quorum ids: {ids}")
        assert ids == sorted(ids) and ids[3] < ids[4] < ids[5] < ids[6]
        weights = collections.defaultdict(set)
        for group in groups:
            assert "workers restart" not in group.output()
            for step, _, value in steps_of(group):
                weights[step].add(value)
        assert {step: values for step, values in weights.items() if len(values) > 1} == {}


OWN_SERVERS = """
import sys
from torchft._torchft import LighthouseServer
servers = []
for line in sys.stdin:
    least, join_ms, heartbeat_ms = map(int, line.split())
    servers.append(LighthouseServer("127.0.0.1:0", least, join_ms, 100, heartbeat_ms))
    print(servers[-1].address(), flush=True)
"""
HEARTBEAT_TIMEOUT_MS = 1500
SHORT_JOIN_TIMEOUT_MS = 400


class Comparison:
    """Sends one random sequence of events to our Lighthouse and to torchft's. Both settle after each event."""

    def __init__(self, seed: int, node: Node, ours: Replicas, theirs: Replicas, join_ms: int) -> None:
        self.random, self.name, self.node, self.join_ms = random.Random(seed), f"seed-{seed}", node, join_ms
        self.ours, self.theirs = ours, theirs
        self.living: set[str] = set()
        self.last_quorum: list[str] = []
        self.shrinks: dict[str, bool] = {}  # of each replica's last request
        self.calls: dict[str, tuple[Call, Call, int]] = {}
        self.counts: collections.Counter[str] = collections.Counter()
        self.lock = threading.Lock()  # of `living`

    @contextlib.contextmanager
    def sending_heartbeats(self) -> Iterator[None]:
        is_done = threading.Event()

        def send() -> None:
            sides = [Replicas(self.ours.port), Replicas(self.theirs.port)]
            while not is_done.wait(0.25):
                with self.lock:
                    for side in sides:
                        side.heartbeat(*self.living)
            for side in sides:
                side.connection.close()

        thread = threading.Thread(target=send)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()

    def make_event(self, step: int) -> None:
        name = self.random.choice("abcde")
        kind = self.random.choices(["request", "heartbeat", "cancel", "death"], [14, 1, 1, 1])[0]
        if kind == "request" and name not in self.calls:
            # If only newcomers have asked and one says shrink_only, torchft forms an empty quorum, and we wait.
            shrinks = self.shrinks[name] = name in self.last_quorum and self.random.random() < 0.15
            requester = member(name, step, shrinks, int(self.random.random() < 0.1))
            with self.lock:
                self.calls[name] = (self.ours.ask(requester), self.theirs.ask(requester), step)
                self.living.add(name)
            self.counts["shrink_only"] += shrinks
        elif kind == "heartbeat":
            with self.lock:
                for side in (self.ours, self.theirs):
                    side.heartbeat(name)
                self.living.add(name)
        elif kind == "cancel" and name in self.calls:
            for side, call in zip((self.ours, self.theirs), self.calls.pop(name)[:2]):
                side.cancel(call)
        elif kind == "death" and name in self.living and not self.shrinks.get(name):
            with self.lock:
                self.living.remove(name)
        else:
            return
        self.counts[kind] += 1
        self.settle()

    def waiting_at_ours(self) -> set[str] | None:
        """Returns None while something is under way."""
        with contextlib.suppress(TimeoutError):
            while True:
                self.ours.connection.pump(0.002)
        try:
            shown = gateway_call(self.node, "/lighthouse/show", {"job": self.name})
        except RallyError:  # The first call has not arrived.
            return None
        rows = {row["replica_id"]: row for row in shown.get("replicas", []) if row["state"] != "DEAD"}
        waiting = {name for name, row in rows.items() if row["state"] == "WAITING"}
        cause = shown.get("waits_for", "")
        self.last_quorum = [row["replica_id"] for row in shown.get("replicas", []) if row.get("is_participant")]
        if rows.keys() != self.living or (waiting and not cause):
            return None
        if "for at most" in cause and self.join_ms <= SHORT_JOIN_TIMEOUT_MS:
            return None
        for name, (call, _, step) in self.calls.items():
            if call.status is None and name in rows and (name not in waiting or int(rows[name]["step"]) != step):
                return None
        return waiting

    def settle(self) -> None:
        (waiting,) = wait_for(f"{self.name}: ours", lambda: (now := self.waiting_at_ours()) is not None and [now], 30)
        counts = rf"\[{len(waiting)}/\d+ participants healthy\]\[{len(self.living)} heartbeating\]"
        wait_for(f"{self.name}: {counts}", lambda: re.search(counts, self.status_of_theirs()), 30)
        quorums = set()
        for name, (our_call, their_call, _) in list(self.calls.items()):
            if our_call.status is None:
                assert their_call.status is None, self.name
                continue
            quorum = self.ours.answer(our_call)
            assert quorum == self.theirs.answer(their_call), self.name
            quorums.add(quorum)
            del self.calls[name]
            self.counts["answers"] += 1
        self.counts["quorums"] += len(quorums)

    def status_of_theirs(self) -> str:
        return str(request(self.theirs.port, "GET", "/status").body.decode())


@pytest.mark.alone
def test_quorums_equal_those_of_torchfts_own_server(make_cluster: Callable[..., Cluster], figure: Figure) -> None:
    node = make_cluster(1).nodes[0]
    real_etcd.wait_for_etcds_format(node)
    seeds = range(int(os.environ.get("RALLYPOINT_LIGHTHOUSE_SEEDS", "6")))
    pipe, lock = subprocess.PIPE, threading.Lock()

    def compare(servers: Any, seed: int) -> collections.Counter[str]:
        least, join_ms = 1 + seed // 3 % 3, (0, SHORT_JOIN_TIMEOUT_MS, 3_600_000)[seed % 3]
        with lock:
            print(least, join_ms, HEARTBEAT_TIMEOUT_MS, file=servers.stdin, flush=True)
            theirs = Replicas(int(servers.stdout.readline().rpartition(":")[2]))
        with contextlib.ExitStack() as stack, contextlib.closing(theirs.connection):
            options = [f"--min-replicas={least}", f"--join-timeout-ms={join_ms}"]
            options.append(f"--heartbeat-timeout-ms={HEARTBEAT_TIMEOUT_MS}")
            comparison = Comparison(
                seed, node, serve(stack, cli_for([node]), f"seed-{seed}", *options), theirs, join_ms
            )
            with comparison.sending_heartbeats():
                for step in range(1, 121):
                    comparison.make_event(step)
            return comparison.counts

    command = [PYTHON, "-c", OWN_SERVERS]
    with (
        subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True) as servers,
        concurrent.futures.ThreadPoolExecutor(6) as pool,
    ):
        counts = sum(pool.map(lambda seed: compare(servers, seed), seeds), collections.Counter[str]())
    figure(f"{len(seeds)} sequences without a difference: {dict(counts)}")
    assert counts["quorums"] > len(seeds) and counts["shrink_only"] > 0
