"""rpcs.md, from rendezvous/methods.h, the protos, and the table of etcd's services."""

import collections
import dataclasses
import json
import re

from . import markdown, members
from .examples import EXAMPLES, WALK_THROUGH
from .protos import Method, Protos
from .sources import SourceError, find, read

ETCD_HEADING = "etcd's RPCs"
INTRODUCTION = f"""\
Each client port serves these RPCs of the package `rallypoint.v1`, and {markdown.link(ETCD_HEADING)}, as gRPC and as JSON.
The client libraries for [Python](../clients/python.md), [C++](../clients/cpp.md) and [C](../clients/c.md) call them for you, and add retries and heartbeats.

- To use JSON, send the request with `POST` to the JSON path.
- `bytes` are in base64, and enums are names. Answers have 64-bit numbers as strings, and leave out fields that are 0 or empty.
- An error has an HTTP status other than 200, and a body with `message` and the gRPC `code`.
- *Access* says what the caller needs while authentication is on. Then add `-u USER:PASSWORD` to curl. See [Permissions](permissions.md).
- A *run* is the rendezvous of a job, and has the job's id. In these messages, a `Member` is a node of a run."""
ETCD_INTRODUCTION = """\
These have the messages of etcd's v3 API, which are in [storage/etcd_api](../../storage/etcd_api).
[The page about etcd](etcd-differences.md) lists the differences. This sets the key `key` to `value`, and reads it:"""
# The values of Rights in rendezvous/method.h, and of Permission in server/clients/rpc/requester.h.
ACCESS = {
    "kReadRun": "the right to read the job",
    "kWriteRun": "the right to read and write the job",
    "kByRequest": "the right to read the job, and to write it if the request can change it",
    "kReadableRuns": "any user or job token; the answer has only what the caller may read",
    "kReadableKeys": "any user; the answer has only the keys that the caller may read",
    "kOpen": "no login",
    "kAuthenticated": "any user or job token",
    "kUser": "any user",
    "kKeys": "the rights on the keys",
    "kRoot": "the role `root`",
}
VARYING_FIELD = re.compile(r'("\w+_us": )"\d+"')


@dataclasses.dataclass
class Row:
    grpc_path: str
    json_path: str
    access: str
    cluster_version: int


def read_rows() -> dict[str, Row]:
    """By names such as "Jobs.Show", in the order of the table."""
    versions = read("raft/base/cluster_version.h")
    tables = read("rendezvous/methods.h") + read("rendezvous/cluster_methods.h")
    rows = {}
    pattern = r'"(/rallypoint\.v1\.(\w+)/(\w+))",\s*"(.*?)",[^)]*?Rights::(\w+)([^)]*)\)'
    for grpc_path, service, method, json_path, rights, rest in re.findall(pattern, tables):
        if rule := re.search(r"since::(\w+)", rest):
            rest = find(rf" {rule[1]} = (.*?);", versions, f"the rule {rule[0]}")[1]
        version = max(map(int, re.findall(r"ClusterVersion::k(\d+)", rest)), default=1)
        rows[f"{service}.{method}"] = Row(grpc_path, "/rallypoint/v1" + json_path, ACCESS[rights], version)
    return rows


def paragraphs(comment: str) -> list[str]:
    return [markdown.prose(paragraph) for paragraph in comment.split("\n\n")]


def heading_of_type(name: str) -> str:
    """Without the prefix, a type could have the same anchor as a service or an RPC."""
    return f"Type {name}"


class TypeTexts:
    """Describes types, and records those that it has linked to."""

    def __init__(self, protos: Protos) -> None:
        self.types = protos.types
        self.linked: set[str] = set()
        methods = [method for service in protos.services.values() for method in service.methods]
        self.uses = collections.Counter(name for method in methods for name in (method.request, method.response))

    def link(self, name: str) -> str:
        if name not in self.types:
            return name
        self.linked.add(name)
        return markdown.link(heading_of_type(name), name)

    def describe(self, name: str) -> list[str]:
        described = self.types[name]
        rows = [
            [f"`{entry.name}`", f"{entry.label} {self.link(entry.type)}".strip(), markdown.prose(entry.comment)]
            for entry in described.entries
        ]
        table = markdown.table(["value" if described.is_enum else "field", "type", "meaning"], rows)
        return [*paragraphs(described.comment), table]

    def describe_in_rpc(self, role: str, name: str) -> list[str]:
        if self.uses[name] > 1:
            return [f"**{role}:** {self.link(name)}"]
        return [f"**{role}:** `{name}`{'' if self.types[name].entries else ', without fields'}", *self.describe(name)]

    def describe_linked(self) -> list[str]:
        texts: dict[str, list[str]] = {}
        while missing := self.linked - texts.keys():
            texts.update({name: self.describe(name) for name in missing})
        return [block for name in sorted(texts) for block in (f"### {heading_of_type(name)}", *texts[name])]


def rpc_blocks(method: Method, row: Row, types: TypeTexts) -> list[str]:
    if not method.comment:
        raise SourceError(f"the RPC {method.name} needs a comment above it in its proto")
    facts = [f"- gRPC: `{row.grpc_path}`", f"- JSON: `POST {row.json_path}`", f"- Access: {row.access}"]
    if row.cluster_version > 1:
        facts.append(
            f"- It needs [cluster version](compatibility.md#releases-and-cluster-versions) {row.cluster_version}."
        )
    return [
        f"### {method.name}",
        *paragraphs(method.comment),
        "\n".join(facts),
        markdown.code_block("sh", members.curl_line(row.json_path, EXAMPLES[method.name])),
        *types.describe_in_rpc("Request", method.request),
        *types.describe_in_rpc("Response", method.response),
    ]


def walk_through(binary: str, rows: dict[str, Row]) -> list[str]:
    blocks = [
        "## A job with curl",
        "Start a new member with `rallypoint`. This page indents the answers, and leaves out their times.",
    ]
    with members.started(binary, 1) as cluster:
        for name, text in WALK_THROUGH.items():
            path, body = rows[name].json_path, EXAMPLES[name]
            answer = json.dumps(members.call(cluster.nodes[0].client_url, path, body), indent=2)
            blocks += [text, markdown.code_block("sh", members.curl_line(path, body))]
            blocks.append(markdown.code_block("json", VARYING_FIELD.sub(r'\1"..."', answer)))
    return [*blocks, "The examples of the RPCs below use this job while it runs."]


def etcd_blocks() -> list[str]:
    rows = []
    for statement in read("server/clients/api/v3/services.cc").split(";"):
        paths = re.findall(r'"(/[\w./-]+)"', statement)
        access = [ACCESS[word] for word in re.findall(r"\bk\w+", statement) if word in ACCESS]
        json_paths = ", ".join(f"`/v3{path}`" for path in paths if "." not in path)
        rows += [[f"`{path}`", json_paths, "".join(access)] for path in paths if "." in path]
    return [
        f"## {ETCD_HEADING}",
        ETCD_INTRODUCTION,
        markdown.code_block(
            "sh",
            members.curl_line("/v3/kv/put", {"key": "a2V5", "value": "dmFsdWU="})
            + "\n"
            + members.curl_line("/v3/kv/range", {"key": "a2V5"}),
        ),
        "Some RPCs need more rights for some requests. For example, only root may raise or clear an alarm.",
        markdown.table(["gRPC", "JSON", "access"], rows),
    ]


def make_page(binary: str) -> str:
    protos, rows = Protos(), read_rows()
    declared = {method.name for service in protos.services.values() for method in service.methods}
    if differing := (declared ^ rows.keys()) | (declared ^ EXAMPLES.keys()):
        raise SourceError(f"{sorted(differing)} must be in a proto, in a table of methods and in examples.py")
    types = TypeTexts(protos)
    index, blocks = [], []
    for name in dict.fromkeys(name.partition(".")[0] for name in rows):
        service = protos.services[name]
        links = (markdown.link(method.name, method.name.partition(".")[2]) for method in service.methods)
        index.append([f"**{markdown.link(name)}**", ", ".join(links)])
        blocks += [f"## {name}", *paragraphs(service.comment), f"Source: [{service.file}](../../{service.file})"]
        for method in service.methods:
            blocks += rpc_blocks(method, rows[method.name], types)
    start = [INTRODUCTION, markdown.table(["service", "RPCs"], index), *walk_through(binary, rows)]
    end = [*etcd_blocks(), "## Types", *types.describe_linked()]
    return markdown.page("RPCs", "rendezvous/methods.h and the protos", [*start, *blocks, *end])
