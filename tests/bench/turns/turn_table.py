#!/usr/bin/python3
"""The longest turn of the node thread for each call, at a usual size and at ten times that. See ../TURNS.md."""

import argparse
import contextlib
import pathlib
import resource
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "support"))
import job_scenes
import key_scenes
import stream_scenes
from cluster import Cluster, find_release, free_ports
from turn_client import LINEARIZABLE_READ, SERIALIZABLE_READ, CallFailed, Client
from turn_meter import Meter, Times
from turn_steps import Scene

SCENES = job_scenes.SCENES + key_scenes.SCENES + stream_scenes.SCENES
FACTOR = 10
# Larger data misses the caches more often, so linear work grows by somewhat more than FACTOR.
GROWTH_MAX = 2.5 * FACTOR
# The growth of shorter times is noise.
TELLING_MS_MIN = 50
# A third of the time after which the followers replace a silent leader.
SILENCE_MS_MAX = 200


def measure(binary: str, scene: Scene, size: int, last_row: str = "") -> dict[str, Times | CallFailed]:
    (store_port,) = free_ports(1)
    options = ["--threads=2", "--bcrypt-cost=4"]
    read = SERIALIZABLE_READ  # A linearizable read would wait for the other members too.
    if scene.members == 1:
        read = LINEARIZABLE_READ
        options.append(f"--listen-tcpstore-urls=port=tcp://127.0.0.1:{store_port}")
    rows: dict[str, Times | CallFailed] = {}
    with Cluster(scene.members, binary, options) as cluster, contextlib.ExitStack() as stack:
        node = cluster.leader()
        meter = stack.enter_context(contextlib.closing(Meter(node.process.pid, node.client_port, read)))
        client = stack.enter_context(contextlib.closing(Client(cluster, node, store_port)))
        for step in scene.steps(size):
            try:
                step.prepare(client)
                if scene.members > 1:  # Their preparations are bursts too.
                    meter.thread.wait_until_quiet()
                meter.take()
                step.run(client)
                meter.thread.wait_until_quiet()
                rows[step.name] = meter.take()
            except CallFailed as failure:  # An older release lacks some calls.
                rows[step.name] = failure
            if step.name == last_row:
                break
    return rows


def format_row(name: str, usual: Times | CallFailed, large: Times | CallFailed) -> str:
    if not isinstance(usual, Times) or not isinstance(large, Times):
        return f"| {name} | | | | failed: {large if isinstance(usual, Times) else usual} |"
    pairs = [(usual.turn_ms, large.turn_ms), (usual.silence_ms, large.silence_ms), (usual.total_ms, large.total_ms)]
    notes = []
    if large.total_ms > max(TELLING_MS_MIN, GROWTH_MAX * usual.total_ms):
        notes.append("GROWS")
    if large.silence_ms > SILENCE_MS_MAX:
        notes.append("SILENT")
    return "| " + " | ".join([name, *(f"{first:.0f}; {second:.0f}" for first, second in pairs), " ".join(notes)]) + " |"


def select_rows(scene: Scene, words: list[str]) -> list[str]:
    names = [step.name for step in scene.steps(FACTOR)]
    return [name for name in names if not words or scene.name in words or name.startswith(tuple(words))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Scenes: " + " ".join(one.name for one in SCENES))
    parser.add_argument("rows", nargs="*", help="a scene, or the start of a row's name, such as Jobs/ or v2/DELETE")
    parser.add_argument("--size", type=int, help=f"replaces the usual size; at least {FACTOR}")
    options = parser.parse_args()
    if options.size is not None and options.size < FACTOR:
        parser.error(f"--size must be at least {FACTOR}")
    for word in options.rows:
        if not any(select_rows(scene, [word]) for scene in SCENES):
            parser.error(f"there is no scene or row '{word}'; --help lists the scenes")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    binary = find_release()
    for scene in SCENES:
        if rows := select_rows(scene, options.rows):
            size = options.size or scene.usual_size
            usual, large = (measure(binary, scene, each, rows[-1]) for each in (size, FACTOR * size))
            print(f"\n{scene.name}: {size:,}; {FACTOR * size:,} {scene.unit}\n")
            print("| call | longest turn, ms | longest silence | time of the node thread | |\n|---|---|---|---|---|")
            print("\n".join(format_row(row, usual[row], large[row]) for row in rows), flush=True)


if __name__ == "__main__":
    main()
