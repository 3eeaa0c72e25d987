"""What real members, the command line and the log say about jobs with planted faults."""

import json
import re

import pytest
from auth_clients import Http
from cluster import MakeCluster, wait_for
from command_line import Cli
from rally import RallyError, call
from scripted_job import ScriptedJob


def test_a_job_is_explained_from_its_wait_to_its_end(make_cluster: MakeCluster, binary: str) -> None:
    node = make_cluster(1).nodes[0]
    cli = Cli(binary, node.client_url)
    job = ScriptedJob(node, "train", workers=4, min_nodes=2, straggler_steps=10)
    with pytest.raises(RallyError):
        job.join("a", deadline=0.2)
    wait_for("the reason", lambda: "needs 1 more node; gives up in 10 min" in cli.ok("job", "list"), 20)
    assert "waits: needs 1 more node; gives up in 10 min" in cli.ok("job", "show", "train")

    job.meet("a", "b")
    job.report(5)
    job.report(15, "a")
    job.report(180, "a")
    for command in (["job", "list"], ["job", "show", "train"], ["top", "--once"]):
        assert "slow: b (rank 4) is 175 steps behind" in cli.ok(*command)
    job.report(180, "b")
    assert "behind" not in cli.ok("job", "list") + cli.ok("job", "show", "train", "-w", "json")
    history = cli.ok("job", "history", "train")
    assert (history.count("behind the median"), history.count("node b has caught up")) == (1, 1)

    job.fail("b", "rank 5: CUDA error")
    job.meet("a", "b")
    job.report(200)
    job.finish()
    page = cli.ok("job", "show", "train")
    assert "steps: at step 200" in page and re.search(r"^goodput: \d+ % of .* \(detection", page, re.MULTILINE)
    assert re.findall(r"^[ab] +(\w+)", page, re.MULTILINE) == ["done", "done"]
    assert re.search(r"^1 .* 5-180 .* CUDA error$", cli.ok("job", "rounds", "train"), re.MULTILINE)
    assert re.search(
        r"^b broke 1 round of 1 job in 24 h\. The cause may be that job's script\.\n.*\nb +1 of 2 ",
        cli.ok("job", "incidents", "--since=24h"),
        re.MULTILINE,
    )
    assert json.loads(cli.ok("job", "incidents", "b", "-w", "json"))["incidents"][0]["end"] == "WORKER_FAILED"

    node.wait_logged('"a job succeeded"')
    assert re.search(r'"a job restarts" .*job=train round=1 culprit=b cause=.*CUDA error', node.log_path.read_text())
    node.kill()
    node.start().wait_healthy()
    call(node, "/jobs/submit", {"job": "next"})
    node.wait_logged("job=next")
    assert node.log_path.read_text().count('"a job succeeded"') == 1, "a restart does not log old events again"


def test_silence_grows_at_a_follower_of_an_idle_cluster(make_cluster: MakeCluster, binary: str) -> None:
    cluster = make_cluster(3)
    job = ScriptedJob(cluster.leader(), "train", min_nodes=2)
    job.meet("a", "b")
    job.report(1)
    cli = Cli(binary, cluster.followers()[0].client_url)
    job.report(2)
    # Ten seconds are longer than a follower's clock runs on by itself.
    wait_for("the stall", lambda: "stalled: no worker has made a step for" in cli.ok("job", "list"), 120)
    silent = re.findall(r"^[ab] +seated .* ([\d.]+) s +no step for", cli.ok("job", "show", "train"), re.MULTILINE)
    assert len(silent) == 2 and min(map(float, silent)) >= 10


def test_lists_totals_and_incidents_cover_only_what_the_user_may_read(make_cluster: MakeCluster) -> None:
    node = make_cluster(1, "--bcrypt-cost=4").nodes[0]
    for name in ("vision-1", "speech-1"):
        job = ScriptedJob(node, name)
        job.meet("gpu")
        job.fail("gpu", f"secret of {name}")
        job.meet("gpu")
        job.finish()
    for number in range(2100):  # With so many jobs, callers share a scan.
        call(node, "/jobs/submit", {"job": f"speech-queued-{number}"})
    root = Http(node.client_port).enable_auth()
    root.add_user("ann", ("READ", "/rallypoint/jobs/vision-", "/rallypoint/jobs/vision."))
    ann = Http(node.client_port, root.log_in("ann"))

    assert root.call("JobStatus/Summaries")["matches"] == 2102
    assert root.call("JobStatus/BlamedNodes")["verdict"] == "gpu broke 2 rounds of 2 jobs."
    jobs, nodes, incidents = (ann.call(f"JobStatus/{name}") for name in ("Summaries", "BlamedNodes", "Incidents"))
    assert (jobs["matches"], jobs["states"]) == (1, [{"state": "JOB_SUCCEEDED", "jobs": 1}])
    assert (nodes["nodes"][0]["blamed"], nodes["nodes"][0]["rounds"], incidents["matches"]) == (1, 2, 1)
    assert "speech" not in json.dumps([jobs, nodes, incidents])

    root.call("Auth/UserRevokeRole", {"name": "ann", "role": "ann-0"})
    assert ann.call("JobStatus/Summaries")["verdict"] == "There are no jobs."
    assert ann.call("JobStatus/BlamedNodes")["verdict"] == "No node broke a round."
