#!/usr/bin/python3
"""Compares our command line with etcdctl 3.7: every command and option, and the output in every format.

    tests/conformance/etcdctl_output.py [ETCDCTL]   # Without a path, etcdctl is built from its Go module.

Each client gets a copy of the same member of ours, and the same commands. ALLOWED has the differences that
docs/reference/etcd-differences.md lists. All others are failures. Other settings: see foreign.py.
"""

import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator

import foreign
from grpc_client import varint

ETCDCTL_VERSION = "v3.7.4"
FORMATS = ("simple", "json", "fields", "table", "protobuf", "simple --hex", "json --hex", "fields --hex")
# {lease} and {member} are the newest ids that a command has printed.
COMMANDS = """
put a 1 | put a 2 --prev-kv | get a | get none | get '' --prefix --keys-only | get a --count-only | get a --stream
get a --print-value-only | txn | watch a --rev=2 | del a --prev-kv | lease grant 600 | put b 1 --lease={lease} | get b
lease timetolive {lease} --keys | lease keep-alive --once {lease} | lease list | lease revoke {lease} | compaction 3
member list | member list --consistency=s | member add x --learner --peer-urls=http://127.0.0.1:1
member update {member} --peer-urls=http://127.0.0.1:2 | member remove {member} | endpoint status | endpoint health
endpoint hashkv | alarm list | alarm disarm | defrag | auth status | user add u --no-password | role add r
role grant-permission r readwrite k --prefix | role get r | role list | user grant-role u r | user get u
user get u --detail | user list | user revoke-role u r | role revoke-permission r k --prefix | role delete r
user delete u
"""
TRANSACTION = 'ver("a") > "0"\n\nput t 1\nget a\ndel u\n\n\n'
ALLOWED = (
    r"^check datascale$",
    r"^endpoint (status|hashkv) -w simple",
    r"^(member list.*|endpoint \w+) -w table",
    r"^txn -w json",
    r"^(member list.*|endpoint status|alarm disarm) -w fields",
    r"^member add .* -w simple",
    r"^defrag",
    r"^lease (grant|timetolive|keep-alive|list).* -w protobuf",
    r"^get a --count-only -w table",
)


def help_of(client: str, command: list[str]) -> str:
    return subprocess.run([client, *command, "--help"], capture_output=True, text=True, check=False).stdout


def missing_options(etcdctl: str, ours: str, command: list[str]) -> Iterator[str]:
    """Yields the commands and options below `command` that only etcdctl has."""
    theirs = help_of(etcdctl, command)
    lists = re.findall(r"^[\w -]*[cC]ommands:?\n((?:  .*\n)+)", theirs, re.MULTILINE)
    words = [line.split()[0] for lines in lists for line in lines.splitlines()]
    for word in set(words) - {"help", "completion"}:
        yield from missing_options(etcdctl, ours, [*command, word])
    if words:
        return
    own = help_of(ours, command)
    if "Examples:" not in own:
        yield " ".join(command)
        return
    for option in re.findall(r"^ +(?:-\w, )?(--[\w-]+)", theirs, re.MULTILINE):
        if option not in own:
            yield " ".join([*command, option])


def run_command(arguments: list[str]) -> tuple[int, bytes]:
    if "watch" not in arguments:
        done = subprocess.run(arguments, input=TRANSACTION.encode(), capture_output=True, timeout=30, check=False)
        return done.returncode, done.stdout
    try:
        done = subprocess.run(arguments, capture_output=True, timeout=2, check=False)
        return done.returncode, done.stdout
    except subprocess.TimeoutExpired as stopped:
        return 0, stopped.stdout or b""


def without_changing_parts(text: str, ids: dict[str, str]) -> str:
    for name, number in ids.items():
        text = text.replace(varint(int(number, 16)).decode("latin-1"), f"<{name}>")
        text = text.replace(str(int(number, 16)), f"<{name}>").replace(number.lstrip("0"), f"<{name} in hex>")
    text = re.sub(r"[\d.]+(Âµ|m)?s\b|(?<=\"ttl\":)\d+|(?<=\"TTL\" : )\d+", "<time>", text)
    text = re.sub(r"(?i)((?:index|size|inuse|\"hash)\" ?: ?)\d+", r"\1<number>", text)
    return re.sub(r"[ 0]*(?=<\w+ in hex)", "", text)


def outputs(client: str, binary: str, form: str, original: str) -> Iterator[tuple[str, str]]:
    """Yields each command with its exit code and output."""
    with (
        tempfile.TemporaryDirectory() as work,
        foreign.Servers(
            binary, ("n1",), 22379, directory=shutil.copytree(original, f"{work}/copy", symlinks=True)
        ) as member,
    ):
        ids: dict[str, str] = {}
        endpoints = f"--endpoints={member.endpoints}"
        for command in map(str.strip, COMMANDS.strip().replace("\n", "|").split("|")):
            code, out = run_command([client, endpoints, "-w", *form.split(), *shlex.split(command.format(**ids))])
            if command.startswith("lease grant"):
                ids["lease"] = run_command([binary, endpoints, "lease", "list"])[1].decode().split()[-1]
            if command.startswith("member add"):
                listed = run_command([binary, endpoints, "member", "list"])[1].decode()
                ids["member"] = re.findall(r"(\w+), unstarted", listed)[0]
            yield command, f"exit {code}\n" + without_changing_parts(out.decode("latin-1"), ids)


def main() -> int:
    module = "go.etcd.io/etcd/etcdctl/v3"
    etcdctl = sys.argv[1] if len(sys.argv) > 1 else foreign.go_program(module, module, ETCDCTL_VERSION)
    binary = foreign.find_binary()
    foreign.isolate()
    differences = dict.fromkeys(missing_options(etcdctl, binary, []), "It is missing.")
    compared = 0
    original = tempfile.TemporaryDirectory()
    with foreign.Servers(binary, ("n1",), 22379) as first:
        first.processes[0].terminate()
        first.processes[0].wait()
        shutil.copytree(first.base, original.name, dirs_exist_ok=True, symlinks=True)
    for form in FORMATS:
        theirs = list(outputs(etcdctl, binary, form, original.name))
        for (command, expected), (_, found) in zip(
            theirs, list(outputs(binary, binary, form, original.name)), strict=True
        ):
            compared += 1
            # We may print a format that etcdctl refuses.
            if found != expected and (expected.startswith("exit 0") or not found.startswith("exit 0")):
                differences[f"{command} -w {form}"] = f"etcdctl: {expected!r}\nours:    {found!r}"
    failures = [title for title in differences if not any(re.search(known, title) for known in ALLOWED)]
    for title in failures:
        print(f"DIFFERS {title}\n{differences[title]}")
    print(f"{compared} outputs, {len(differences) - len(failures)} listed differences, {len(failures)} others")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
