"""Members get other peer URLs by `member update`, and each running majority serves."""

import pytest
from cluster import Cluster, Node, free_ports
from load import write_until_done
from v2_members import change, id_of

pytestmark = pytest.mark.usefixtures("only_own")


def register_new_url(node: Node, through: Node) -> str:
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    assert change(through, "PUT", "/" + id_of(node, through), {"peerURLs": [url]}).status == 204
    return url


def restart_at(node: Node, url: str) -> None:
    """The member keeps the --initial-cluster of its first start."""
    node.kill()
    node.more_arguments = [f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}"]
    node.start()


def test_a_member_that_has_missed_a_move_elects_a_leader_with_the_moved_one(cluster: Cluster) -> None:
    away, moved, lost = cluster.nodes
    away.kill()
    write_until_done(moved, "/before")
    url = register_new_url(moved, lost)
    # The moved member has the change in its log, but may not know that it is committed.
    lost.kill()
    restart_at(moved, url)
    write_until_done(away.start().wait_healthy(), "/after")
    assert away.read("/before").status == 200


def test_all_urls_may_be_registered_before_the_first_member_restarts(cluster: Cluster) -> None:
    urls = {node: register_new_url(node, cluster.leader()) for node in cluster.nodes}
    for node, url in urls.items():
        restart_at(node, url)
        write_until_done(node.wait_healthy(), f"/{node.name}")
