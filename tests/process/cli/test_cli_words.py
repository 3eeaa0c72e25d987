"""`txn` and `watch -i` read words as etcdctl does. RALLYPOINT_ETCDCTL names another etcdctl than the one in PATH."""

import base64
import os
import random
import re
import shutil
import subprocess
from typing import Any

import pytest
from command_line import Cli
from v3 import V3, encode

ETCDCTL = os.environ.get("RALLYPOINT_ETCDCTL") or shutil.which("etcdctl") or ""
SEED = int(os.environ.get("RALLY_SEED", "1"))
LINES = int(os.environ.get("RALLY_LINES", "50"))
needs_etcdctl = pytest.mark.skipif(not ETCDCTL, reason="etcdctl is not installed")

PLAIN = [b"a", b"7", b"{", b":", b",", b"#", b"$x", b"=", b"(", b")", b"`", b"\v", "é".encode(), "\u00a0".encode()]
ESCAPES = [rb"\n", rb"\t", rb"\\", rb"\"", rb"\x00", rb"\xff", rb"\101", rb"\u00e9", rb"\U0001F600"]
BAD_ESCAPES = [rb"\'", rb"\q", rb"\x4", rb"\400", rb"\ud800", b"\\"]
BLANKS = [b" ", b"  ", b"\t", b"\f", b"\r"]
ANYTHING = PLAIN + ESCAPES + BAD_ESCAPES + BLANKS + [b'"', b"'", b" '", b' "', b"\xff", b"-", b" -- "]
# etcdctl accepts such lines, but drops or changes a part of them.
OWN_REFUSALS = re.compile(rb"a quote is not closed|needs 1 argument|is not UTF-8|text follows the value|\\ud800")
# If such a put has too many words for etcdctl, it drops the rest. We join the parts.
QUOTE_WITHIN_A_WORD = re.compile(rb"""[^ \t\f\r]["'][^ \t\f\r]""")

Result = tuple[bytes | None, dict[bytes, bytes]]


class Member:
    def __init__(self, node: Any) -> None:
        self.url, self.api, self.errors = node.client_url, V3(node), b""

    def txn(self, program: str, text: bytes) -> Result:
        """Returns the output, or None after a failure, and all keys. They are deleted."""
        command = [program, "txn", f"--endpoints={self.url}", "--command-timeout=60s"]
        done = subprocess.run(
            command, input=text, check=False, capture_output=True, env={"ETCDCTL_API": "3"}, timeout=90
        )
        self.errors = done.stderr
        everything = {"key": encode("\0"), "range_end": encode("\0"), "prev_kv": True}
        pairs = self.api.post("/kv/deleterange", everything).get("prev_kvs", [])
        stored = {base64.b64decode(pair["key"]): base64.b64decode(pair.get("value", "")) for pair in pairs}
        return done.stdout if done.returncode == 0 else None, stored


@pytest.fixture
def member(make_cluster: Any, own: bool) -> Member:
    if not own:
        pytest.skip("etcd's binary has no sub-commands")
    return Member(make_cluster(1).nodes[0])


def some(dice: random.Random, pieces: list[bytes], most: int = 5) -> bytes:
    return b"".join(dice.choices(pieces, k=dice.randint(0, most)))


def literal(dice: random.Random) -> bytes:
    return b'"' + some(dice, PLAIN + ESCAPES + BLANKS + [b"'"]) + b'"'


def valid_word(dice: random.Random, with_single_quotes: bool) -> bytes:
    bare = b"w" + some(dice, PLAIN + ESCAPES + BAD_ESCAPES + [b'"', b"'", b"\xff"])
    single = b"'" + some(dice, PLAIN + ESCAPES + BLANKS + [b'"', b"\xff"]) + b"'"
    return dice.choice([bare, literal(dice), *([single] if with_single_quotes else [])])


def keeps_single_quotes(member: Member) -> bool:
    """Older versions of etcdctl cut a word in single quotes at the number of words in the line (etcd#21307)."""
    return member.txn(ETCDCTL, b"\nput k 'abc'\n\n\n")[1] == {b"k": b"abc"}


def test_only_a_quote_at_the_start_of_a_word_is_syntax(member: Member, binary: str) -> None:
    values = {
        rb'{"a":"b"}': rb'{"a":"b"}',
        rb"it's": rb"it's",
        rb"C:\new": rb"C:\new",
        rb'"two\twords"': b"two\twords",
        rb"""'{"a": "b\n"}'""": rb'{"a": "b\n"}',
        b"''": b"",
    }
    text = b"".join(b"put %d %s\n" % (number, word) for number, word in enumerate(values))
    expected = {b"%d" % number: value for number, value in enumerate(values.values())}
    assert member.txn(binary, b" \n" + text + b"\t\r\n \n")[1] == expected


def test_a_line_that_would_lose_text_runs_no_branch(member: Member, binary: str) -> None:
    compares = [b"value(\"k\") = 'v'", b'value("k") = "v" or more', b'value("\xff") = "v"']
    requests = [b'put k "v', b"put k 'v", b"put k two words", b'put k "\xff"']
    texts = [line + b"\n\nput then 1\n\nput else 1\n\n" for line in compares]
    for text in texts + [b"\n" + line + b"\n\n\n" for line in requests] + [b"\nput k v\n\n "]:
        assert member.txn(binary, text) == (None, {}), text


def test_quoted_parts_are_one_word(member: Member, binary: str) -> None:
    member.api.grant(600, lease=0x7B)
    for key in ("app/old", "app/my key", "app/new"):
        member.api.put(key, "v")
    text = b'\ndel "app/"old\ndel app/"my key"\nput k {"a":"b"} --lease="7b"\n\n\n'
    assert member.txn(binary, text)[1] == {b"app/new": b"v", b"k": b'{"a":"b"}'}, member.errors


def test_typographic_quotes_get_a_warning(member: Member, binary: str) -> None:
    assert member.txn(binary, 'value("k") = \u201cv\u201d\n\n\n\n'.encode())[0] == b"FAILURE\n"
    assert b"Warning: typographic quotes" in member.errors
    member.txn(binary, 'value("k") = "a \u201cv\u201d"\n\nput k it\u2019s\n\n\n'.encode())
    assert member.errors == b""


@needs_etcdctl
def test_valid_requests_store_what_etcdctl_stores(member: Member, binary: str) -> None:
    dice, with_single_quotes = random.Random(SEED), keeps_single_quotes(member)
    for _ in range(3):
        lines = []
        for number in range(100):
            key = dice.choice([b"k%d ", b'k%d"x\t', b'"k %d"', b'"k\\x41%d" ']) % number
            ends = [some(dice, [*BLANKS, b"\v", "\u3000".encode()], 2) for _ in range(2)]
            lines.append(ends[0] + b"put " + key + valid_word(dice, with_single_quotes) + ends[1] + b"\n")
        text = b"\n" + b"".join(lines) + b"\n\n"
        theirs = member.txn(ETCDCTL, text)
        assert len(theirs[1]) == 100, member.errors
        assert member.txn(binary, text) == theirs, member.errors


@needs_etcdctl
def test_valid_comparisons_mean_what_they_mean_to_etcdctl(member: Member, binary: str) -> None:
    dice = random.Random(SEED)
    raw = [piece for piece in PLAIN + ESCAPES + BAD_ESCAPES + BLANKS + [b'"', b"'"] if piece != b"`"]
    words = [dice.choice([literal(dice), b"`" + some(dice, raw) + b"`"]) for _ in range(100)]
    # A request has no back quotes, so their text is written with escapes.
    escaped = [w if w[:1] == b'"' else b'"' + b"".join(b"\\x%02x" % c for c in w[1:-1]) + b'"' for w in words]
    puts = b"".join(b"put k%d %s\n" % pair for pair in enumerate(escaped))
    compares = b"".join(
        b'value("\\x6b%d")%s=%s%s\n' % (number, dice.choice(BLANKS), dice.choice(BLANKS), word)
        for number, word in enumerate(words)
    )
    stored = member.txn(ETCDCTL, b"\n" + puts + b"\n\n")[1]
    for program in (ETCDCTL, binary):
        requests = [{"request_put": {"key": encode(key), "value": encode(value)}} for key, value in stored.items()]
        member.api.post("/kv/txn", {"success": requests})
        assert member.txn(program, compares + b'ver(`k0`) = "+1"\n\n\n\n')[0] == b"SUCCESS\n", member.errors


@needs_etcdctl
def test_any_request_does_what_it_does_in_etcdctl_or_nothing(member: Member, binary: str) -> None:
    dice, with_single_quotes = random.Random(SEED), keeps_single_quotes(member)
    accepted = 0
    for _ in range(LINES):
        quote = dice.choice([b"", b'"', b'"', b"'"])
        line = b"put " + dice.choice([b"k ", b'"k"', b""]) + quote + some(dice, ANYTHING) + quote
        if not with_single_quotes and re.search(rb"""[\s"]'""", line):
            continue
        theirs, ours = (member.txn(program, b"\n" + line + b"\n\n\n") for program in (ETCDCTL, binary))
        accepted += ours[0] is not None
        is_joined = ours[0] is not None and QUOTE_WITHIN_A_WORD.search(line)
        assert ours == theirs or is_joined or (ours == (None, {}) and OWN_REFUSALS.search(member.errors)), line
    assert accepted >= LINES // 10


def test_an_interactive_watch_has_the_same_words(member: Member, binary: str) -> None:
    member.api.put('{"a":1}', "right")
    member.api.put("{a:1}", "wrong")
    with Cli(binary, member.url).on_terminal("watch", "-i") as terminal:
        terminal.type('watch {"a":1} --rev=1\n')
        assert "right" in terminal.expect("right|wrong")
        terminal.type("watch k --prefx\n")
        terminal.expect("unknown flag: --prefx")
