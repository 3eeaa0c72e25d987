"""The command line with one name for all members, with members' names, and `status` after operators' mistakes."""

import json
import shutil
from typing import Any

import pytest
from cluster import UNKNOWN_OUTCOME, Cluster, MakeCluster, Node, wait_for
from command_line import Cli
from disasters import cli_of
from shared_name import NAME, SharedName
from v3 import V3


def header_of(node: Node) -> dict[str, Any]:
    return V3(node).post("/maintenance/status", {})["header"]


def id_of(node: Node) -> str:
    return f"{int(header_of(node)['member_id']):x}"


def cluster_id_of(node: Node) -> str:
    return f"{int(header_of(node)['cluster_id']):x}"


def row_of(output: str, name: str) -> str:
    return next(line for line in output.splitlines() if line.startswith(name + " "))


def start_until_it_answers(node: Node) -> None:
    def answers() -> bool:
        try:
            return node.get("/livez").status == 200
        except UNKNOWN_OUTCOME:
            return False

    node.start()
    wait_for(f"{node} answers", answers, 20)


@pytest.mark.parametrize("fault", ["frozen", "silent"])
def test_a_command_passes_over_the_bad_addresses_of_a_name(make_cluster: MakeCluster, binary: str, fault: str) -> None:
    cluster = make_cluster(1, start=False)
    name = SharedName(cluster)
    with name.bad_addresses(fault) as bad:
        name.resolve_to(*bad, name.address(cluster.nodes[0]))
        for _ in range(3):  # The order is random. No dial may have to time out.
            done = name.run(binary, "put", "k", "v", "--endpoints", name.endpoint, "--dial-timeout=1h")
            assert done.stdout == "OK\n", done.stderr
        name.resolve_to(*bad[:2])
        done = name.run(
            binary, "put", "k", "v", "--endpoints", name.endpoint, "--dial-timeout=100ms", "--command-timeout=2s"
        )
        assert done.returncode == 1 and all(f"at {address} did not answer" in done.stderr for address in bad[:2])


def test_status_asks_every_address_of_a_name(make_cluster: MakeCluster, binary: str) -> None:
    cluster = make_cluster(3, start=False)
    name = SharedName(cluster)
    status = [binary, "status", "--endpoints", name.endpoint]
    cluster.followers()[0].pause()
    done = name.run(*status)
    assert done.returncode == 0 and "2 of 3 voting members answer" in done.stdout, done

    stranger = make_cluster(1, start=False).nodes[0]
    stranger.name, stranger.number = "stranger", 9
    stranger.more_arguments = [
        "--listen-client-urls",
        f"{stranger.client_url},http://{name.address(stranger)}:{name.port}",
    ]
    stranger.start().wait_healthy()
    name.resolve_to(name.address(cluster.leader()), name.address(stranger))
    done = name.run(*status)
    assert done.returncode == 1 and f"stranger at {name.endpoint} ({name.address(stranger)})" in done.stderr, done


def test_each_address_must_have_a_certificate_for_the_name(make_cluster: MakeCluster, binary: str) -> None:
    cluster = make_cluster(2, start=False, tls=True)
    name = SharedName(cluster)
    cert, key = cluster.certificates.pair()
    status = [
        binary,
        "status",
        "--endpoints",
        name.endpoint,
        "--cacert",
        cluster.certificates.ca,
        "--cert",
        cert,
        "--key",
        key,
    ]
    done = name.run(*status)
    assert done.returncode == 1 and NAME in done.stderr and "certificate" in done.stderr, done
    done = name.run(*status, "--server-name=127.0.0.1")
    assert done.returncode == 0 and len(done.stdout.splitlines()) == 4, done


def test_status_names_both_clusters_in_every_format(make_cluster: MakeCluster) -> None:
    one, other = make_cluster(1).nodes[0], make_cluster(2).nodes[0]
    for output in ("simple", "json", "table", "fields"):
        code, out, err = cli_of(one, other)("status", "-w", output)
        assert code == 1 and "2 different clusters" in err
        for node in (one, other):
            assert f"cluster {cluster_id_of(node)} has n1 at {node.client_url}" in err and node.client_url in out
    assert len(json.loads(cli_of(one, other)("status", "-w", "json")[1])) == 3
    assert len(json.loads(cli_of(other).ok("status", "-w", "json"))) == 2


def test_status_notices_another_member_at_a_listed_url(cluster: Cluster, make_cluster: MakeCluster) -> None:
    leader, gone = cluster.leader(), cluster.followers()[0]
    gone_id = id_of(gone)
    gone.kill()
    stranger = make_cluster(1, start=False).nodes[0]
    stranger.name, stranger.client_url, stranger.client_port = "stranger", gone.client_url, gone.client_port
    stranger.start().wait_healthy()
    code, out, err = cli_of(leader)("status")
    assert code == 1 and cluster_id_of(stranger) in err and "2 of 3 voting members answer" in out
    assert "wrong id" in row_of(out, gone.name) and "other cluster" in row_of(out, "stranger")
    assert f"{gone.name} has the id {gone_id}" in out and f"answers as member {id_of(stranger)}" in out


def test_members_without_data_do_not_count_and_are_not_called_down(cluster: Cluster) -> None:
    survivor, *wiped = cluster.nodes
    V3(survivor).put("k", "v")
    for node in cluster.nodes:
        node.kill()
    start_until_it_answers(survivor)
    code, out, err = cli_of(survivor)("status")
    assert code == 1 and "1 of 3 voting members answer" in out and "Start the members that do not answer" in err
    for node in wiped:
        shutil.rmtree(node.data_dir)
        start_until_it_answers(node)
    for cli in (cli_of(survivor), cli_of(*wiped, survivor)):
        code, out, err = cli("status")
        assert code == 1 and "1 of 3 voting members answer; nobody leads" in out, out
        assert all("no data" in row_of(out, node.name) for node in wiped), out
        assert "Start the members" not in err and "run 'rallypoint recover' on n1." in err
        assert cli("status", "-w", "json")[0] == 1


def test_commands_take_names(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, start=False)
    cluster.nodes[0].name = "db1"  # It is also a hexadecimal number.
    cluster.start()
    first, second, third = cluster.nodes
    cli = cli_of(first, second)
    for node in (third, first):
        assert cli.ok("move-leader", node.name).endswith(f" to {id_of(node)}\n")
        wait_for("the new leader", node.is_leader, 20)
    assert cli.ok("member", "update", "n2", "--peer-urls", second.peer_url).startswith(
        f"Member {id_of(second)} updated"
    )
    assert "can only promote a learner" in cli("member", "promote", "db1")[2]
    for word, expected in (("n9", 128), ("", 128), ("db2", 1)):
        for command in (["member", "remove"], ["move-leader"]):
            code, _, err = cli(*command, word)
            assert code == expected and all(id_of(node) in err and node.name in err for node in cluster.nodes), err
    third_id, third.process.may_end = id_of(third), True
    removed = wait_for("the removal", lambda: cli("member", "remove", "n3")[1], 20)
    assert removed.startswith(f"Member {third_id} removed")


def test_people_see_hexadecimal_ids_in_alarms_and_scripts_see_etcdctls(make_cluster: MakeCluster) -> None:
    node = make_cluster(1).nodes[0]
    cli, number = cli_of(node), header_of(node)["member_id"]
    V3(node).post("/maintenance/alarm", {"action": "ACTIVATE", "memberID": number, "alarm": "NOSPACE"})
    wait_for("the alarm", lambda: f"n1: memberID:{id_of(node)} alarm:NOSPACE" in cli.ok("status"), 10)
    for command in (["alarm", "list"], ["endpoint", "status"]):
        assert f"memberID:{number} alarm:NOSPACE" in cli.ok(*command)
        with cli.on_terminal(*command) as terminal:
            assert f"memberID:{id_of(node)} alarm:NOSPACE" in terminal.finish()


def test_recover_is_in_the_help_and_the_completions(binary: str) -> None:
    cli = Cli(binary, "127.0.0.1:1")
    assert "\n  recover " in cli.ok("help") and "--yes" in cli.ok("help", "recover")
    assert cli.ok("__complete", "rallypoint reco").startswith("recover\t")
    options = cli.ok("__complete", "rallypoint recover --")
    assert "--yes\t" in options and "--data-dir\t" in options
