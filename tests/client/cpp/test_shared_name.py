"""The C++ client with one name for all members."""

import pathlib
import subprocess

import pytest
from cluster import MakeCluster, Node, find_binary, wait_for
from shared_name import SharedName


def driver() -> pathlib.Path:
    return pathlib.Path(find_binary()).parent / "tests" / "test_client_driver"


@pytest.mark.parametrize("fault", ["frozen", "silent"])
def test_a_call_passes_over_the_bad_addresses(make_cluster: MakeCluster, fault: str) -> None:
    cluster = make_cluster(1, start=False)
    name = SharedName(cluster)
    with name.bad_addresses(fault) as bad:
        name.resolve_to(*bad, name.address(cluster.nodes[0]))
        done = name.run(driver(), f"endpoint={name.endpoint}", "timeout=5", stdin="put-by-another k\n" * 3)
    assert done.stdout.split() == ["OK"] * 3, done


def freeze(node: Node) -> None:
    """On a busy machine, some threads still answer for a moment after SIGSTOP."""
    node.pause()
    threads = pathlib.Path(f"/proc/{node.process.pid}/task")
    wait_for("all threads stop", lambda: all(") T " in path.read_text() for path in threads.glob("*/stat")), 10)


def test_after_a_timeout_the_next_call_begins_with_another_address(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, start=False)
    name = SharedName(cluster)
    first, second = cluster.followers()
    name.resolve_to(name.address(first))
    command = name.command(driver(), f"endpoint={name.endpoint}", "timeout=2")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:

        def put() -> str:
            print("put k", file=client.stdin, flush=True)
            return client.stdout.readline().strip()

        assert put() == "OK"
        name.resolve_to(name.address(first), name.address(second))  # The client does not know the second yet.
        freeze(first)
        assert put().startswith("DeadlineExceeded")
        assert put() == "OK"
        first.resume()
        first.wait_healthy()
        freeze(second)
        assert f"at {name.address(second)}" in put()
        assert put() == "OK"
        name.resolve_to(name.address(cluster.leader()))  # All known addresses are outdated.
        second.resume()
        first.kill()
        second.wait_healthy()
        assert put() == "OK"


def test_an_unused_address_of_localhost_is_no_failure(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    command = [driver(), f"endpoint=localhost:{node.client_port}"]
    done = subprocess.run(command, input="put k\n", capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == "OK\n" and "state 3" not in done.stderr
