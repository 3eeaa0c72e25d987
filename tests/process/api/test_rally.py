"""Our own services, rallypoint.v1, over JSON and gRPC on a cluster: held calls, fences, deadlines, restarts."""
import socket
import threading
import time

import pytest

from cluster import wait_for
from grpc_client import GrpcConnection, field, first
from rally import CODES, RallyError, call, decode, store
from v3 import V3


def test_store_through_every_member(cluster):
    store(cluster.followers()[0], "SET", ["a", "b"], ["1", b"\0\xff"])
    for node in cluster.nodes:
        answer = store(node, "GET", ["b", "a"])
        assert [decode(value) for value in answer["values"]] == [b"\0\xff", b"1"]
    connection = GrpcConnection(cluster.nodes[0].client_port)
    answer = connection.unary("/rallypoint.v1.Store/Call", field(1, "job") + field(3, 2) + field(4, "a"))
    assert first(answer, 1) == b"1"
    connection.close()


def test_a_held_call_ends_with_its_answer_its_deadline_or_its_client(cluster):
    held, other = cluster.followers()
    answers = []
    waits = threading.Thread(target=lambda: answers.append(store(held, "GET", ["late"])))
    waits.start()
    with pytest.raises(RallyError) as error:
        store(held, "GET", ["never"], deadline=1.0)
    assert error.value.code == CODES["DEADLINE_EXCEEDED"] and "key 'never' of run 'job'" in error.value.message
    # A client that is gone takes nothing out of a queue.
    gone = socket.create_connection(("127.0.0.1", held.client_port))
    body = b'{"run":"job","operation":"STORE_QUEUE_POP","keys":["cQ=="]}'
    gone.sendall(b"POST /rallypoint/v1/store/call HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
    time.sleep(0.2)
    assert not answers
    gone.close()
    time.sleep(0.2)
    store(held, "COUNT")  # it has looked at its sockets
    store(other, "QUEUE_PUSH", ["q"], ["item"])
    assert decode(store(other, "QUEUE_POP", ["q"])["values"][0]) == b"item"
    store(other, "SET", ["late"], ["v"])
    waits.join(10)
    assert decode(answers[0]["values"][0]) == b"v"


def test_a_held_call_outlives_the_leader(cluster, figure):
    leader = cluster.leader()
    held, other = [node for node in cluster.nodes if node is not leader]
    answers = []
    waits = threading.Thread(target=lambda: answers.append(store(held, "WAIT", ["k"], timeout=60)))
    waits.start()
    time.sleep(0.3)
    leader.kill()
    began = time.monotonic()
    store(other, "SET", ["k"], ["v"])
    waits.join(20)
    figure(f"answered {time.monotonic() - began:.2f} s after the kill")
    assert answers == [{"found": True}]


def test_a_stale_attempt_is_refused(cluster):
    with pytest.raises(RallyError) as error:
        store(cluster.nodes[0], "SET", ["k"], ["v"], attempt=3)
    assert error.value.code == CODES["FAILED_PRECONDITION"] and "attempt 3 of run 'job' is over, or has never begun" in error.value.message


def test_bad_requests_are_told_what_is_wrong(cluster):
    node = cluster.nodes[0]
    for body, text in (({"run": "", "operation": "STORE_COUNT"}, "run: has 0 bytes"),
                       ({"run": "r"}, "operation: 0 is none"),
                       ({"run": "r", "operation": "STORE_NO"}, "operation has no value of that name"),
                       ({"run": "r", "operation": "STORE_GET", "keys": ["AA=="] * 2, "values": ["AA=="]}, "values: 1 given"),
                       ({"run": "r", "operation": "STORE_ADD"}, "keys: 0 given; STORE_ADD takes 1")):
        with pytest.raises(RallyError) as error:
            call(node, "/store/call", body)
        assert error.value.code == CODES["INVALID_ARGUMENT"] and text in error.value.message


@pytest.mark.slow
def test_a_member_that_comes_back_far_behind_has_the_store_by_snapshot(make_cluster):
    cluster = make_cluster(3, "--snapshot-count", "50")
    behind = cluster.followers()[0]
    store(cluster.leader(), "SET", ["before"], ["1"])
    behind.kill()
    leader = cluster.leader()
    for number in range(400):
        store(leader, "SET", [f"k{number}"], ["v"])
    store(leader, "QUEUE_PUSH", ["q"], ["item"])
    # The log is cut behind what the engine has flushed, which is looked at once a second.
    wait_for("two cuts of the log", lambda: time.sleep(0.02) or int(store(leader, "ADD", ["n"], amount=1)["number"]) > 150, 60)
    behind.start().wait_healthy()
    others = [node for node in cluster.nodes if node is not behind]
    count = int(store(others[0], "COUNT")["number"])
    assert count == 402
    # It answers from its own state; its digest is compared with the others' every ten seconds, and it stops if they differ.
    assert int(store(behind, "COUNT")["number"]) == count and decode(store(behind, "QUEUE_POP", ["q"])["values"][0]) == b"item"
    time.sleep(12)
    assert all(node.alive() for node in cluster.nodes)
