"""--compat=0.2 restores what scripts for release 0.2.0 rely on. Without it, the behaviour is that of 0.3.0."""

import dataclasses
import json
import pathlib
import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Cluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from rally import RallyError, call, encode, store
from real_etcd import cluster_version
from scripted_job import ScriptedJob
from v3 import post_json


@dataclasses.dataclass
class Site:
    """A member and a command line with the same RALLYPOINT_COMPAT."""

    node: Node
    cli: Cli
    is_0_2: bool


@pytest.fixture(scope="module", params=["", "0.3", "0.2"], ids=lambda value: value or "default")
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    with Cluster(1, environment={"RALLYPOINT_COMPAT": request.param}) as cluster:
        node = cluster.leader()
        wait_for_newest_version(node)
        yield Site(node, Cli(cluster.binary, node.client_url, RALLYPOINT_COMPAT=request.param), request.param == "0.2")


def launch(node: Node, name: str, *agents: str, **config: int) -> ScriptedJob:
    job = ScriptedJob(node, name, min_nodes=len(agents), max_nodes=len(agents), **config)
    job.meet(*agents)
    store(node, "SET", ["result"], [f"of round {job.round}"], run=name)
    return job


def has_result(node: Node, run: str) -> bool:
    return bool(store(node, "CHECK", ["result"], run=run).get("found"))


def test_a_driver_waits_for_the_new_result(site: Site) -> None:
    launch(site.node, "twice", "a").finish()
    assert has_result(site.node, "twice") != site.is_0_2
    with ThreadPoolExecutor() as pool:
        driver = pool.submit(store, site.node, "GET", ["result"], run="twice")
        if not site.is_0_2:
            driver.result()
        call(site.node, "/rendezvous/reopen", {"run": "twice"})
        launch(site.node, "twice", "b")
        assert driver.result()["values"] == [encode("of round 2" if site.is_0_2 else "of round 1")]


def test_the_log_and_the_doctor_show_the_setting(site: Site) -> None:
    assert ("--compat=0.2 is set" in site.node.log_path.read_text()) == site.is_0_2
    assert (", --compat=0.2." in json.dumps(call(site.node, "/doctor/examine", {}))) == site.is_0_2


def test_the_cause_follows_the_time_in_job_list(site: Site) -> None:
    launch(site.node, "listed", "a")
    assert re.findall(r"(?m)^listed .* ago *(.*)$", site.cli.ok("job", "list")) == ["" if site.is_0_2 else "running"]


def test_show_history_and_watch_print_the_attempt(site: Site) -> None:
    job = launch(site.node, "shown", "a")
    printed = [site.cli.ok("job", "show", "shown"), site.cli.ok("top", "shown", "--once")]
    assert "attempt" not in site.cli.ok("--compat=", "job", "show", "shown"), "the option overrides the variable"
    job.finish()
    for text in (*printed, site.cli.ok("job", "history", "shown"), site.cli.ok("job", "watch", "shown")):
        assert re.findall(r"attempt (\d+)", text)[:1] == ([str(job.attempt)] if site.is_0_2 else [])


def test_a_healthy_node_has_no_record(site: Site) -> None:
    launch(site.node, "healthy", "good")
    assert ("node" in call(site.node, "/nodes/incidents", {"node": "good"})) != site.is_0_2
    assert "node" not in json.loads(site.cli.ok("job", "incidents", "good", "-w", "json", "--compat", "0.2"))


def test_the_most_blamed_node_is_first(site: Site) -> None:
    for name in ("one", "another"):
        launch(site.node, name, "gpu-of-two-jobs").fail("gpu-of-two-jobs", "exit code 1")
    job = launch(site.node, "crashing", "gpu-bad")
    for _ in range(2):
        job.fail("gpu-bad", "uncorrectable ECC error")
        job.meet("gpu-bad")
    job.fail("gpu-bad", "uncorrectable ECC error")

    def blamed() -> list[str]:
        return [node["name"] for node in call(site.node, "/nodes/blamed", {"search": "gpu-"}).get("nodes", [])]

    wait_for("both nodes to be blamed", lambda: len(blamed()) == 2, 60)
    assert blamed()[0] == ("gpu-bad" if site.is_0_2 else "gpu-of-two-jobs")
    assert call(site.node, "/nodes/blamed", {})["verdict"].startswith(blamed()[0])
    assert site.cli.ok("job", "incidents", "--compat=0.2").splitlines()[2].startswith("gpu-bad ")


def test_a_failed_job_needs_no_attention(site: Site) -> None:
    launch(site.node, "broken", "a", restart_budget=0).fail("a", "out of memory")
    summary = call(site.node, "/jobs/detail", {"job": "broken"})["summary"]
    assert (summary["status"], summary.get("trouble")) == ("failed", None if site.is_0_2 else "JUST_FAILED")
    listed = call(site.node, "/jobs/summaries", {"group": "ATTENTION", "search": "broken"})
    assert len(listed.get("jobs", [])) == listed.get("attention", 0) == (0 if site.is_0_2 else 1)


def test_a_job_waits_for_the_replacement_after_an_early_exit(site: Site) -> None:
    job = launch(site.node, "early", "hasty", "survivor")
    call(site.node, "/rendezvous/leave", {"run": "early", "node": "hasty", "finished": True})
    failure = {"rank": job.first_ranks["survivor"], "has_exception": True, "is_consequence": True}
    call(site.node, "/rendezvous/fail", {"run": "early", "node": "survivor", "round": 1, "failure": failure})
    if site.is_0_2:
        job.meet("survivor", "replacement")
        assert job.round == 2
    else:
        with pytest.raises(RallyError, match="too few nodes remain"):
            job.join("survivor")


def test_members_with_different_settings_apply_alike(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(3, start=False)
    old, plain = cluster.nodes[:2]
    old.more_arguments = ["--compat", "v0.2.0"]
    cluster.start()
    wait_for_newest_version(old)
    job = launch(old, "marked", "a")
    job.node = plain
    job.finish()

    # A client cannot set the mark. A retry through a member with the setting is still the same write.
    launch(plain, "unmarked", "a")
    leave = {"run": "unmarked", "node": "a", "finished": True, "compat_0_2": True}
    for node in (plain, old):
        headers = {"Rallypoint-Idempotency-Key": "once"}
        post_json(node.client_port, "/rallypoint/v1/rendezvous/leave", leave, headers, 20, RallyError)
    for node in cluster.nodes:
        assert not has_result(node, "marked") and has_result(node, "unmarked")

    job = launch(old, "downgraded", "a")
    code, _, said = Cli(cluster.binary, old.client_url)("downgrade", "enable", "0.3.0")
    assert code == 0 and "--compat=0.2" in said
    wait_for("cluster version 6", lambda: cluster_version(old) == 6, 30)
    job.finish()
    assert all(has_result(node, "downgraded") for node in cluster.nodes)


def test_the_configuration_file_takes_it(make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path) -> None:
    node = make_cluster(1, start=False).nodes[0]
    (tmp_path / "member.yaml").write_text(
        f"compat: 0.2\ndata-dir: {node.data_dir}\nlisten-client-urls: {node.client_url}\n"
        f"listen-peer-urls: http://127.0.0.1:{node.peer_port}\n"
    )
    node.start([node.cluster.binary, "--config-file", str(tmp_path / "member.yaml")]).wait_healthy()
    wait_for_newest_version(node)
    launch(node, "job", "a").finish()
    assert not has_result(node, "job")


@pytest.mark.parametrize("command", ["version", "--check-config"])
def test_a_wrong_value_is_named_with_its_source(binary: str, command: str) -> None:
    code, _, said = Cli(binary, "")(command, "--compat=2")
    assert code != 0 and '--compat: "2" is not one of 0.2, 0.3, 0.4, none' in said
    code, _, said = Cli(binary, "", RALLYPOINT_COMPAT="yes")(command)
    assert code != 0 and '"yes" is not one of' in said and "RALLYPOINT_COMPAT" in said
