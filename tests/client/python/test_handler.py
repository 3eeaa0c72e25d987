"""The plug-in's handler by torch's contract for one, which differs by version."""
import os
import subprocess
import threading
import time

import pytest
import torch.distributed.elastic.rendezvous as rendezvous

import rallypoint
from cluster import wait_for
from rallypoint import torchrun
from rendezvous_handlers import NEW, handler_of, joined  # noqa: F401 (fixture)
from training import PYTHON


@pytest.mark.main
def test_torch_finds_it_by_its_entry_point():
    """What PyTorch's own test of out-of-tree plug-ins asks of one, in a process that has not touched the package."""
    code = ("import torch.distributed.elastic.rendezvous as r; r._register_out_of_tree_handlers();"
            "print('rallypoint' in r.rendezvous_handler_registry._registry)")
    assert subprocess.run([PYTHON, "-I", "-c", code], capture_output=True, text=True, check=True).stdout.split() == ["True"]


def test_it_is_a_handler_under_its_name(handler_of):
    handler = handler_of("a")
    assert isinstance(handler, rendezvous.RendezvousHandler)
    assert (str(handler.get_backend()), handler.get_run_id()) == ("rallypoint", "run")
    assert handler.is_closed() is False and handler.num_nodes_waiting() == 0
    assert handler.use_agent_store is True


def test_ranks_differ_and_the_store_is_common_to_the_round_alone(handler_of):
    handlers = [handler_of(name, 3) for name in "abc"]
    stores, ranks, worlds = zip(*joined(*handlers))
    assert sorted(ranks) == [0, 1, 2] and worlds == (3, 3, 3)
    stores[0].set("k", "v")
    assert stores[1].get("k") == b"v" and stores[2].add("n", 2) == 2
    again, ranks_again, _ = zip(*joined(*handlers))
    assert ranks_again == ranks, "the same nodes have the same ranks"
    assert again[0].add("n", 1) == 1, "nothing of the round before is there"
    assert os.environ["RALLYPOINT_RUN"] == "run" and int(os.environ["RALLYPOINT_ATTEMPT"]) >= 2


def test_what_workers_are_told_leads_to_the_store(handler_of):
    handler = handler_of("a")
    answer = handler.next_rendezvous()
    if NEW:
        told = answer.bootstrap_store_info
        address, port = told.master_addr, told.master_port
    else:
        address, port = answer[0].get("MASTER_ADDR").decode(), int(answer[0].get("MASTER_PORT"))
    import torch.distributed as dist
    worker = dist.TCPStore(address, port, None, False)
    worker.set("k", "v")
    assert worker.get("k") == b"v" and worker.add("n", 3) == 3


def test_newcomers_are_announced_and_let_in_by_the_next_round(handler_of):
    first = handler_of("a")
    assert joined(first)[0][1:] == (0, 1)
    second = handler_of("b")
    late = []
    threading.Thread(target=lambda: late.append(joined(second)[0]), daemon=True).start()
    wait_for("it is announced", lambda: first.num_nodes_waiting() == 1, 10)
    assert not late
    assert joined(first)[0][1:] == (0, 2)
    wait_for("it is in", lambda: late, 10)
    assert late[0][1:] == (1, 2) and first.num_nodes_waiting() == 0


def test_more_than_the_most_stand_by_and_take_a_lost_ones_place(handler_of):
    one, two, spare = (handler_of(name, 2, 2) for name in ("a", "b", "c"))
    joined(one, two)
    waits = []
    threading.Thread(target=lambda: waits.append(joined(spare)[0]), daemon=True).start()
    wait_for("the spare is known", lambda: len(one._agent.do("describe")["members"]) == 3, 10)
    assert one.num_nodes_waiting() == 0 and not waits
    two._agent.do("leave", reason="its machine is serviced")
    wait_for("the round is over", lambda: one.num_nodes_waiting() > 0, 10)
    assert joined(one)[0][1:] == (0, 2)
    wait_for("the spare is in", lambda: waits, 10)
    assert waits[0][2] == 2


def test_a_closed_run_is_closed_for_all(handler_of):
    first, second = handler_of("a", 2), handler_of("b", 2)
    joined(first, second)
    first.set_closed()
    wait_for("both know", lambda: first.is_closed() and second.is_closed(), 10)
    assert isinstance(joined(second)[0], rendezvous.RendezvousClosedError)
    first.set_closed()  # no harm


def test_who_waits_too_long_is_told_for_whom(handler_of):
    found = joined(handler_of("a", 2, join_timeout="1"))[0]
    assert isinstance(found, rendezvous.RendezvousTimeoutError) and "waited" in str(found), found


def test_a_finished_run_is_opened_again_and_succeeded_before(handler_of, client):
    first = handler_of("a", max_nodes=1)
    joined(first)
    assert first.shutdown() and first.shutdown()
    info = rallypoint.Job(client, "run").wait(10)
    assert info.state == "SUCCEEDED"
    assert joined(handler_of("a", max_nodes=1))[0][1:] == (0, 1)
    assert rallypoint.Job(client, "run").show().state in ("RUNNING", "DEGRADED")


def test_a_cancelled_job_stays_so_until_somebody_says_otherwise(handler_of, client):
    job, waits = rallypoint.Job(client, "run"), []
    waiting = handler_of("a", 2)
    threading.Thread(target=lambda: waits.extend(joined(waiting)), daemon=True).start()
    wait_for("it waits", lambda: job._client._call("/rallypoint.v1.Jobs/List", {})["jobs"], 10)
    job.cancel(cause="wrong data")
    wait_for("it is told", lambda: waits, 10)
    for refused in (waits[0], joined(handler_of("a"))[0]):
        assert isinstance(refused, rendezvous.RendezvousClosedError) and "wrong data" in str(refused)
    assert job.show().state == "CANCELLED"
    assert joined(handler_of("a", reopen="true"))[0][1:] == (0, 1)


def test_a_checkpoint_takes_no_longer_than_was_said(handler_of, client):
    """Whoever said it may be dead."""
    joined(handler_of("a", max_nodes=1))
    job = rallypoint.Job(client, "run")
    wait_for("it runs", lambda: job.state == "RUNNING", 10)
    with job.checkpointing(at_most=1):
        wait_for("it runs again", lambda: job.state == "RUNNING", 10)
        assert [event["to"] for event in job.history()][-2:] == ["CHECKPOINTING", "RUNNING"]


def test_a_run_is_changed_while_it_runs(handler_of, client):
    job = rallypoint.Job(client, "run")
    first, second = handler_of("a", 1, 1), handler_of("b", 1, 1)
    joined(first)
    late = []
    threading.Thread(target=lambda: late.extend(joined(second)), daemon=True).start()
    time.sleep(0.5)
    assert first.num_nodes_waiting() == 0
    job.report_health("b", False, "its disk is slow")
    job.configure(max_nodes=2, last_call_timeout=0.1)
    time.sleep(0.5)
    assert first.num_nodes_waiting() == 0, "who is not well gets no seat"
    job.report_health("b", True)
    wait_for("there is room", lambda: first.num_nodes_waiting() == 1, 10)
    assert joined(first)[0][1:] == (0, 2)
    wait_for("it is in", lambda: late, 10)
    with pytest.raises(rallypoint.InvalidArgument, match="no setting \"max_node\"; allowed are .*max_nodes"):
        job.configure(max_node=2)


def test_agents_that_would_not_understand_each_other_do_not_meet(handler_of, monkeypatch):
    assert joined(handler_of("a"))[0][1:] == (0, 1)
    ours = torchrun._dialect()
    monkeypatch.setattr(torchrun, "_dialect", lambda: "PyTorch 9")
    refused = joined(handler_of("b"))[0]
    assert isinstance(refused, rendezvous.RendezvousError) and ours in str(refused) and "PyTorch 9" in str(refused)


def test_wrong_use_is_said_in_the_callers_words(handler_of):
    with pytest.raises(rallypoint.InvalidArgument, match="no key \"last_cal\""):
        handler_of("a", last_cal="1")
    with pytest.raises(rallypoint.InvalidArgument, match="name the job"):
        handler_of("a", run="none")
    handler_of("x", job_key="one").num_nodes_waiting()
    joined(handler_of("a", run="shared", job_key="one"))
    refused = joined(handler_of("b", run="shared", job_key="other"))[0]
    assert isinstance(refused, rendezvous.RendezvousError) and "job" in str(refused)
