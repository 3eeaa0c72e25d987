"""The generated pages of docs/reference are current and complete, and their examples work."""

import difflib
import itertools
import json
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from auth_clients import gateway_paths, message_class, methods
from cluster import REPOSITORY, Cluster, wait_for, wait_for_newest_version
from google.protobuf import json_format

sys.path.append(str(REPOSITORY / "deploy/reference"))

from reference_pages import FILES, FOLDER, PAGES, markdown, members, rdzv_conf, sources

NOT_FOUND = 5
DAY_MS = 86_400_000
# These examples need more than a running job.
EARLIER_CALLS = {
    "Rendezvous.Reopen": ["Rendezvous.Close"],
    "Rendezvous.Agree": ["Rendezvous.Save"],
    "Rendezvous.Confirm": ["Rendezvous.Save", "Rendezvous.Agree"],
    "Jobs.GetParam": ["Jobs.SetParam"],
    "Lighthouse.Show": ["Lighthouse.Quorum"],
}


def page(name: str) -> str:
    return (FOLDER / name).read_text("utf-8")


def headings(text: str) -> list[str]:
    return re.findall(r"^#+ (.*)", re.sub(r"(?ms)^```.*?^```", "", text), re.MULTILINE)


def curl_lines() -> dict[str, list[str]]:
    """By the heading above them."""
    parts = re.split(r"(?m)^#+ (.*)", page("rpcs.md"))[1:]
    return {heading: re.findall(r"(?m)^curl .*", text) for heading, text in zip(parts[::2], parts[1::2], strict=True)}


@pytest.mark.parametrize("name", FILES)
def test_page_is_current(binary: str, name: str) -> None:
    changes = difflib.unified_diff(page(name).splitlines(), FILES[name](binary).splitlines(), lineterm="", n=0)
    if lines := list(itertools.islice(changes, 2, 40)):
        hint = f"docs/reference/{name} is out of date; run `deploy/reference/generate {binary}`, and commit the page"
        pytest.fail("\n".join([hint, *lines]), pytrace=False)


@pytest.mark.parametrize("name", PAGES)
def test_each_link_has_one_target(name: str) -> None:
    text = page(name)
    anchors = [*map(markdown.anchor, headings(text)), *re.findall(r'<a name="(.*?)">', text)]
    assert sorted(anchors) == sorted(set(anchors))
    for path, anchor in re.findall(r"\]\(([^)#]*)#?([^)]*)\)", text):
        target = FOLDER / (path or name)
        assert target.exists(), path
        assert not anchor or anchor in map(markdown.anchor, headings(target.read_text("utf-8")))


def test_each_check_of_the_doctor_is_described(make_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    (tmp_path / "size").write_text("1")
    member = make_cluster(1, f"--wanted-size-file={tmp_path}/size", "--allow-join").nodes[0]

    def checks() -> list[str]:
        findings = members.call(member.client_url, "/rallypoint/v1/doctor/examine", {})["findings"]
        return list(dict.fromkeys(finding["check"] for finding in findings))

    wait_for("the size file is read", lambda: "size" in checks(), 30)
    assert checks() == headings(page("checks.md"))[1:]


def test_each_option_and_json_path_is_listed(binary: str) -> None:
    # A line of an example may begin with an option of another program.
    listing, _examples = subprocess.check_output([binary, "--help"], text=True).split("\nExamples:")
    options = re.findall(r"(?m)^  (?:-h,)? {0,12}(--[\w-]+)", listing)
    assert "--backup-interval" in options
    assert set(options) <= set(re.findall(r"(?m)^\| (?:<a .*?</a>)?`(?:-h, )?(--[\w-]+)", page("options.md")))
    assert set(gateway_paths().values()) <= set(re.findall(r"`(?:POST )?(/[\w/-]+)`", page("rpcs.md")))


def test_the_keys_of_a_job_have_the_stated_defaults_and_ranges(make_cluster: Callable[..., Cluster]) -> None:
    """The member applies these, so the plug-in's table only describes them."""
    member = make_cluster(1).nodes[0]
    wait_for_newest_version(member)
    conf = rdzv_conf.load_conf()
    keys = {name: key for subject in conf.KEYS.values() for name, key in subject.items() if key.field}
    line = curl_lines()["Rendezvous.Join"][0]
    body, runs = line.split("'")[1], itertools.count()

    def join(config: dict[str, int]) -> Any:
        request = {**json.loads(body), "run": f"run-{next(runs)}", "config": config}
        answer = members.run_curl(line.replace(body, json.dumps(request)), member.client_url)
        if "error" in answer:
            return None
        described = members.call(member.client_url, "/rallypoint/v1/rendezvous/describe", {"run": request["run"]})
        return described["run"]["config"]

    # The client library asks for a longer heartbeat than a member would choose.
    seconds = re.findall(r"kDefaultHeartbeat = Duration::seconds\((\d+)\)", sources.read("raft/base/liveness.h"))[0]
    defaults = join({"heartbeat_ms": 1000 * int(seconds)})
    for name, key in keys.items():
        texts = (key.default, *key.allowed.split(" to "))
        default, least, most = (conf.of_run({name: text})[key.field] for text in texts)
        assert int(defaults.get(key.field, 0)) == default, name
        assert join({key.field: most}), name
        assert join({key.field: least}), name
        assert not join({key.field: least - 1}), name
        # The range of stall_timeout is that of its field, rounded down to days.
        assert not join({key.field: most + (DAY_MS if name == "stall_timeout" else 1)}), name


def test_examples_have_only_known_fields() -> None:
    """A member ignores unknown fields, so it would not refuse a misspelled one."""
    lines = curl_lines()
    for name, method in methods().items():
        if method.full_name.startswith("rallypoint.v1."):
            (line,) = lines[name.replace("/", ".")]
            json_format.Parse(line.split("'")[1], message_class(method.input_type)())


def test_each_example_works(make_cluster: Callable[..., Cluster]) -> None:
    """Each gets a running job of its own. The cluster numbers the attempts of all jobs, so that number changes."""
    member = make_cluster(1).nodes[0]
    wait_for_newest_version(member)
    lines = curl_lines()
    # A save needs an agent that agrees on saves.
    join = lines["Rendezvous.Join"][0].replace('"config"', '"agrees_on_saves": true, "config"')
    refused = {}

    def run(line: str, job: str = "", attempt: str = "") -> Any:
        line = line.replace("resnet", job).replace('"attempt": 1', f'"attempt": {attempt}')
        return members.run_curl(line, member.client_url)

    for name in (heading for heading in lines if re.fullmatch(r"\w+\.\w+", heading)):
        attempt = run(join, name)["round"]["attempt"]
        for line in (lines[rpc][0] for rpc in (*EARLIER_CALLS.get(name, []), name)):
            if "error" in (answer := run(line, name, attempt)):
                refused[name] = answer
    # Without authentication there is no token to revoke.
    assert {name: answer["code"] for name, answer in refused.items()} == {"Tokens.Revoke": NOT_FOUND}, refused
    assert "token" in refused["Tokens.Revoke"]["message"]

    put, get = lines["etcd's RPCs"]
    run(put)
    assert run(get)["kvs"][0]["value"] == json.loads(put.split("'")[1])["value"]
