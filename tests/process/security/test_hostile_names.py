"""No name reaches a terminal or a log with escape sequences, C1 controls, direction marks or line feeds."""

import json
import subprocess
import sys
import unicodedata
from typing import Any

from auth_clients import Http
from cluster import REPOSITORY
from command_line import Cli
from v3 import encode

NAME = "n\x1b]0;title\x07\x9b2J\u202e\u2066\u2028\x7f\rx\nforged"


def assert_harmless(text: str, where: object) -> None:
    hidden = {c for c in text if unicodedata.category(c) in ("Cc", "Cf", "Zl", "Zp")} - {"\n", "\t"}
    assert not hidden and "\nforged" not in text, f"{where}: {text!r}"


def output_of(binary: str, port: int, *words: str) -> bytes:
    done = subprocess.run(
        [binary, f"--endpoints=127.0.0.1:{port}", *words], check=False, capture_output=True, timeout=60
    )
    return done.stdout + done.stderr


def test_commands_escape_names_and_print_values_raw(make_cluster: Any, binary: str) -> None:
    node = make_cluster(1).nodes[0]
    client = Http(node.client_port)
    agent = {"name": NAME, "incarnation": "7", "local_world_size": 1}
    client.call("Rendezvous/Join", {"run": NAME, "node": agent, "config": {"min_nodes": 1, "max_nodes": 1}})
    client.call("Jobs/SetParam", {"job": NAME, "name": NAME, "value": encode(NAME)})
    client.call("Rendezvous/Fail", {"run": NAME, "node": NAME, "round": 1, "reason": NAME})
    client.call("Lease/LeaseGrant", {"ID": 1, "TTL": 600})
    client.call("KV/Put", {"key": encode(NAME), "value": encode(NAME), "lease": 1})
    client.call("Auth/UserAdd", {"name": NAME, "options": {"no_password": True}})
    client.call("Auth/RoleAdd", {"name": "r"})
    client.call("Auth/RoleGrantPermission", {"name": "r", "perm": {"key": encode(NAME)}})
    lists = ["job list", "job incidents", "top --once", "space", "user list", "role get r", "lease timetolive 1 --keys"]
    commands = [line.split() for line in lists] + [["job", "show", NAME + "-missing"], ["get", NAME, "-w", "fields"]]
    commands += [["node", "drain", NAME, NAME + "-idle", more] for more in ("--reason=refused", "--dry-run")]
    commands += [["node", "drain", NAME, "--yes", "--timeout=1ms", f"--reason={NAME}"], ["node", "list"]]
    commands += [["job", verb, NAME] for verb in ("save", "show", "history", "rounds", "params", "incidents", "cancel")]
    commands += [["node", "undrain", NAME, NAME + "-idle"]]
    for words in commands:
        text = output_of(binary, node.client_port, *words).decode()
        assert "title" in text, words
        assert_harmless(text, words)

    listed = output_of(binary, node.client_port, "job", "list", "-w", "json").decode()
    assert_harmless(listed, "JSON")
    assert json.loads(listed)["jobs"][0]["id"] == NAME
    assert output_of(binary, node.client_port, "get", NAME) == 2 * f"{NAME}\n".encode()
    assert NAME.encode() in output_of(binary, node.client_port, "get", NAME, "-w", "protobuf")
    assert output_of(binary, node.client_port, "job", "params", NAME, NAME) == f"{NAME}\n".encode()
    with Cli(binary, node.client_url).on_terminal("job", "params", NAME, NAME) as terminal:
        assert "\x1b" not in terminal.finish()
    node.terminate()
    log = node.log_path.read_bytes().decode()
    assert "title" in log
    assert_harmless(log, "the member's log")


def test_the_python_package_escapes_its_log_and_its_errors() -> None:
    program = f"""
import logging, rallypoint
for name in ("rallypoint", "rallypoint.store", "rallypoint.torchrun"):
    logging.getLogger(name).warning("node %s was lost", {NAME!r})
raise rallypoint.NotFound({NAME!r})
"""
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=REPOSITORY / "client/python", check=False, capture_output=True
    )
    text = done.stderr.decode()
    assert text.count("n\\x1b]0;title\\x07\\x9b2J\\u202e") >= 4
    assert_harmless(text, "the log")
