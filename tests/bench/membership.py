#!/usr/bin/python3
"""How long writes wait while a cluster grows from 1 to 3 to 5, replaces every member and shrinks to 3.

Each writer sends one v2 put at a time. If that fails, it sends it to the next machine of all ten, and every
100 puts it moves on by itself. Half of the writers skip machines whose /readyz fails, as a load balancer does.
The others also write to a member that is still loading its data. A write's time counts from its first try.
usage: membership.py [WRITERS]
"""

import contextlib
import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "support"))

from cluster import UNKNOWN_OUTCOME, Cluster, Node, find_release
from load import KeyWriter
from self_managed import SelfManaged


class TimedWriter(KeyWriter):
    def __init__(self, name: str, nodes: list[Node], *, asks_readyz: bool) -> None:
        super().__init__(name, nodes)
        self.machines = nodes
        self.asks_readyz = asks_readyz
        self.seconds: list[float] = []

    def once(self) -> None:
        self.number += 1
        began, path = time.monotonic(), f"/v2/keys/load/{self.name}/{self.number}"
        while not self.is_acknowledged(path):
            time.sleep(0.001)
        self.seconds.append(time.monotonic() - began)
        self.acknowledged.append(self.number)
        if self.number % 100 == 0:
            self.move_on()

    def is_acknowledged(self, path: str) -> bool:
        try:
            if self.session.call("PUT", path, {"value": self.number}).status in (200, 201):
                return True
            self.move_on()
        except UNKNOWN_OUTCOME:
            self.skip_unready()
        return False

    def move_on(self) -> None:
        self.session.close()
        self.session.position += 1
        self.skip_unready()

    def skip_unready(self) -> None:
        for _ in self.machines if self.asks_readyz else ():
            with contextlib.suppress(*UNKNOWN_OUTCOME):
                if self.machines[self.session.position % len(self.machines)].get("/readyz").status == 200:
                    return
            self.session.position += 1


def main() -> None:
    cluster = Cluster(10, binary=find_release())
    try:
        managed = SelfManaged(cluster, 1)
        managed.start(cluster.nodes[0])
        managed.wait_for_members(cluster.nodes[0])
        count = max(2, int(sys.argv[1])) if sys.argv[1:] else 8
        writers = [TimedWriter(f"w{i}", cluster.nodes, asks_readyz=i % 2 == 0) for i in range(count)]
        began = time.monotonic()
        for writer in writers:
            writer.start()
        managed.grow_replace_and_shrink()
        took = time.monotonic() - began
        seconds = sorted(one for writer in writers for one in writer.finish().seconds)
        for writer in writers:
            writer.check(cluster.nodes[5])
    finally:
        cluster.stop()
    print(f"{len(seconds)} writes in {took:.0f} s, none lost")
    print(f"p99 {seconds[len(seconds) * 99 // 100] * 1000:.0f} ms")
    for name, group in (("at ready members", writers[::2]), ("at any member", writers[1::2])):
        print(f"longest {name}: {max(max(writer.seconds) for writer in group) * 1000:.0f} ms")


if __name__ == "__main__":
    main()
