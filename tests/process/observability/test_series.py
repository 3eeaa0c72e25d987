"""The time series in a member's memory, and the series about jobs in /metrics."""

import itertools
import re
from collections.abc import Callable
from typing import Any

import pytest
from auth_clients import DENIED, Grpc, Http, basic, error_of
from cluster import Cluster, wait_for, wait_for_newest_version
from reporting_jobs import ALL_JOBS, HOSTILE_ID, HOSTILE_LABEL, JOBS_PREFIX, ReportingJob, scrape
from v3 import encode


@pytest.fixture
def client(make_cluster: Callable[..., Cluster]) -> Http:
    return Http(make_cluster(1).nodes[0].client_port)


def known(column: list[Any]) -> list[float]:
    return [value for value in column if value != "NaN"]


def job_series(client: Http | Grpc, run: str) -> Any:
    return client.call("Series/Read", {"jobs": [run]})["jobs"][0]


def runs_in_metrics(client: Http) -> set[str]:
    return {key[1] for key in scrape(client) if key[0].startswith("rallypoint_job_")}


def test_every_member_has_the_steps_of_a_job_and_none_of_them_needs_a_leader(cluster: Cluster) -> None:
    job = ReportingJob(Http(cluster.nodes[0].client_port), HOSTILE_ID)
    clients = [Http(node.client_port) for node in cluster.nodes]
    steps = itertools.count(10)

    def all_have_rates() -> bool:
        job.report(*[next(steps)] * 3)
        return all(any(known(job_series(client, job.run).get("median_rate", []))) for client in clients)

    wait_for("rates", all_have_rates, 30)
    job.report(100_000, 200_000, 700_000)
    for client in clients:
        wait_for("the last report", lambda c=client: job_series(c, job.run)["highest_step"][-1] == 700_000, 30)
        assert scrape(client)["rallypoint_job_lag_steps", HOSTILE_LABEL] == 100_000

    for node in cluster.nodes[1:]:
        node.kill()
    wait_for("the end of the old figures", lambda: not runs_in_metrics(clients[0]), 30)
    wait_for("a gap", lambda: job_series(clients[0], job.run)["median_step"][-2:] == ["NaN", "NaN"], 30)
    series = job_series(Grpc(cluster.nodes[0].client_port), job.run)
    assert [known(series[f"{name}_step"])[-1] for name in ("lowest", "median", "highest")] == [100e3, 200e3, 700e3]


def test_a_member_counts_and_times_writes_and_splits_the_quota(client: Http) -> None:
    for _ in range(4):
        client.call("KV/Put", {"key": encode("k"), "value": encode("x" * 10_000)})

    def member() -> Any:
        return client.call("Series/Read", {"member": True})["member"]

    wait_for("the sample", lambda: max(known(member().get("old_bytes", [])), default=0) > 30_000, 30)
    series = member()
    assert 10_000 < known(series["live_bytes"])[-1] < 11_000
    assert sum(known(series["elections"])) == 1
    assert max(known(series["latency_p99_ms"])) > 0 and max(known(series["fsync_p99_ms"])) > 0
    metrics = scrape(client)
    assert metrics["rallypoint_write_duration_seconds_count",] == 4
    assert metrics["rallypoint_write_duration_seconds_sum",] > 0
    assert metrics["rallypoint_requests_total",] >= 4
    assert "at most 200" in error_of(client, "Series/Read", {"jobs": ["a"] * 201})


def test_metrics_follow_a_job_through_a_restart_to_its_end(client: Http) -> None:
    job = ReportingJob(client, "a")
    job.report(5, 5, 5)
    job.restart()
    job.report(6, 7, 8)
    wait_for("the report", lambda: scrape(client).get(("rallypoint_job_step", "a")) == 7, 30)
    metrics = scrape(client)
    assert metrics["rallypoint_job_state", "a", "running"] == metrics["rallypoint_jobs", "running"] == 1
    assert metrics["rallypoint_job_nodes", "a"] == metrics["rallypoint_job_restarts_total", "a"] == 1
    assert metrics["rallypoint_job_lost_seconds", "a", "detection"] > 0
    assert 0 <= metrics["rallypoint_job_goodput_ratio", "a"] < 1
    age = ("rallypoint_job_step_age_seconds", "a")
    wait_for("a higher age in an idle cluster", lambda: scrape(client)[age] > metrics[age], 30)

    client.call("Jobs/Move", {"job": "a", "to": "JOB_CANCELLED"})
    wait_for("the end", lambda: scrape(client)["rallypoint_jobs", "cancelled"] == 1, 30)
    assert not runs_in_metrics(client)
    assert known(job_series(client, "a")["median_step"])[-1] == 7


def test_a_caller_sees_only_the_jobs_that_it_may_read(client: Http) -> None:
    for run in ("ours", "secret"):
        ReportingJob(client, run).report(1)
    wait_for("samples", lambda: job_series(client, "secret"), 30)
    client.add_user("nobody")
    client.add_user("team", ("READ", JOBS_PREFIX + "ours", ""))
    client.add_user("all", ALL_JOBS)
    client.enable_auth()
    token = client.call("Rendezvous/Token", {"run": "ours"})["token"]
    for user, runs in (("nobody", set()), ("team", {"ours"}), ("all", {"ours", "secret"})):
        client.credentials = basic(user, f"{user}-password")
        assert runs_in_metrics(client) == runs
        assert ("rallypoint_jobs", "running") in scrape(client)
        assert {run for run in ("ours", "secret") if job_series(client, run)} == runs
    client.credentials = token
    assert job_series(client, "ours") and not job_series(client, "secret")
    assert error_of(client, "Series/Read", {"member": True}) == DENIED


def test_500_jobs_have_series_and_queued_ones_take_no_place(client: Http) -> None:
    for number in range(2100):
        client.call("Jobs/Submit", {"job": f"queued-{number}"})
    runs = {ReportingJob(client, f"running-{number}").run for number in range(501)}

    def counts() -> tuple[float | None, ...]:
        metrics = scrape(client)
        return metrics.get(("rallypoint_jobs", "running")), metrics.get(("rallypoint_jobs_without_series",))

    wait_for("the limit", lambda: counts() == (501, 1), 30)
    shown = runs_in_metrics(client)
    assert len(shown) == 500 and shown < runs
    ended = shown.pop()
    client.call("Jobs/Move", {"job": ended, "to": "JOB_CANCELLED"})
    wait_for("the last job", lambda: runs_in_metrics(client) == runs - {ended}, 30)


def test_a_sweep_hides_no_job_that_has_failed_or_restarts(client: Http) -> None:
    ReportingJob(client, "failed").report(7)
    ReportingJob(client, "old")
    wait_for("a sample", lambda: job_series(client, "failed"), 30)
    client.call("Rendezvous/Close", {"run": "failed", "reason": "out of memory"})
    trials = [f"trial-{number}" for number in range(510)]
    for run in trials:
        ReportingJob(client, run).report(1)
    wait_for("the sweep", lambda: scrape(client)["rallypoint_jobs_without_series",] == 11, 30)
    restarted = ReportingJob(client, "restarted")
    ReportingJob(client, "restarting")
    wait_for("the limit", lambda: scrape(client)["rallypoint_jobs_without_series",] == 13, 30)
    assert not {"restarted", "restarting"} & runs_in_metrics(client)

    restarted.restart()
    restarted.report(3)
    client.call("Rendezvous/Fail", {"run": "restarting", "node": "a", "round": 1})
    wait_for("their series", lambda: {"old", "restarted", "restarting"} <= runs_in_metrics(client), 30)
    wait_for("the time series", lambda: job_series(client, "restarted"), 30)
    assert scrape(client)["rallypoint_jobs_without_series",] == 13

    for run in trials:
        client.call("Rendezvous/Leave", {"run": run, "node": "a", "finished": True})
    wait_for("the end", lambda: scrape(client)["rallypoint_jobs", "succeeded"] == len(trials), 30)
    assert scrape(client)["rallypoint_job_needs_attention", "failed", "failed"] == 1
    assert known(job_series(client, "failed")["median_step"])[-1] == 7
    client.call("Rendezvous/Leave", {"run": "failed", "node": "a", "incarnation": 1})
    client.call("Rendezvous/Reopen", {"run": "failed"})
    ReportingJob(client, "failed")
    wait_for("the launch", lambda: ("rallypoint_job_needs_attention", "failed", "failed") not in scrape(client), 30)


def test_metrics_have_no_control_characters_and_keep_names_apart(make_cluster: Callable[..., Cluster]) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    client = Http(node.client_port)
    names = [chr(point) for point in range(1, 0xA2)] + [r"\x1b", r"\x5cx1b", "\\\x1b", r"\\x1b", r"\n", "Û"]
    client.call("Quotas/Set", {"prefix": "\x1b[2J", "keys": 1})
    for name in names:
        ReportingJob(client, f"a{name}")
    wait_for("all series", lambda: len(runs_in_metrics(client)) == len(names), 30)
    wait_for("the quota", lambda: ("rallypoint_quota_limit", r"\x1b[2J", "keys") in scrape(client), 30)
    assert {r"a\x1b", r"a\x9b", "a\n", "a\\", "a¡", "aÛ"} <= runs_in_metrics(client)
    assert not re.search(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]", client.request("GET", "/metrics").body.decode())
