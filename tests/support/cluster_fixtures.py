"""The fixtures that every test can use without an import. tests/conftest.py registers them.

RALLYPOINT_BINARY chooses the binary. Debian's etcd works too, as a check of the tests.
"""

import os
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import real_etcd
from cluster import Cluster, MakeCluster, Node, find_binary, is_etcd, wait_for_newest_version


@pytest.fixture(scope="session")
def binary() -> str:
    return find_binary()


@pytest.fixture
def own(binary: str) -> bool:
    """True on Rallypoint: what is promised beyond etcd is demanded only there."""
    return not is_etcd(binary)


@pytest.fixture
def only_own(own: bool) -> None:
    """Skips the test on etcd's binary. A whole file says `pytestmark = pytest.mark.usefixtures("only_own")`."""
    if not own:
        pytest.skip("a promise beyond etcd")


@pytest.fixture
def needs_real_etcd() -> None:
    real_etcd.require_server()


@pytest.fixture
def no_foreign_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests that count warnings: a member warns of variables that name no option, such as those of tests/run."""
    for name in set(os.environ) - {"RALLYPOINT_BINARY", "RALLYPOINT_THREADS"}:
        if name.startswith(("RALLYPOINT_", "ETCD_")):
            monkeypatch.delenv(name)


@pytest.fixture
def figure(record_property: Callable[[str, object], None]) -> Callable[[str], None]:
    """figure("sentence with a number"): shown in the summary, passed or failed."""
    return lambda text: record_property("figure", text)


@pytest.fixture
def make_cluster(binary: str, request: pytest.FixtureRequest) -> Iterator[MakeCluster]:
    """make_cluster(size, arguments...) starts one; everything is stopped at the end, logs shown if the test failed."""
    made = []

    def make(size: int = 3, *arguments: str, start: bool = True, **options: Any) -> Cluster:
        cluster = Cluster(size, binary=binary, arguments=arguments, **options)
        made.append(cluster)
        return cluster.start() if start else cluster

    yield make
    report = getattr(request.node, "call_report", None)
    for cluster in made:
        if report is not None and report.failed:
            for node in cluster.nodes:
                print(f"--- {node}, last lines of its log:\n{node.log_tail()}")
        cluster.stop()


@pytest.fixture
def cluster(make_cluster: MakeCluster) -> Cluster:
    return make_cluster(3)


@pytest.fixture
def member(make_cluster: MakeCluster) -> Node:
    """A cluster of one member that has reached the newest cluster version."""
    node: Node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    return node
