"""Members that all have one command line, with --join and a file for the wanted size."""

import pathlib

from cluster import UNKNOWN_OUTCOME, Cluster, Node, wait_for


def own_options(node: Node) -> list[str]:
    """A command line that names no other member."""
    return [
        *(node.cluster.binary, "--name", node.name, "--data-dir", str(node.data_dir)),
        *("--listen-client-urls", node.client_url, "--listen-peer-urls", node.peer_url),
        *node.tls_arguments,
        *node.cluster.arguments,
    ]


def join_option(*nodes: Node) -> str:
    return "--join=" + ",".join(f"127.0.0.1:{node.peer_port}" for node in nodes)


def names_at(node: Node) -> set[str]:
    """The members that this one lists. Empty if it does not answer."""
    try:
        return {member["name"] for member in node.get("/v2/members").json.get("members", [])}
    except UNKNOWN_OUTCOME:
        return set()


def cluster_id_at(node: Node) -> str:
    return str(node.get("/v2/members").headers["X-Etcd-Cluster-Id"])


def wait_for_reason(node: Node, text: str) -> str:
    """Waits until /readyz fails and has this text."""

    def reason() -> str:
        assert node.alive(), node.log_tail()
        try:
            answer = node.get("/readyz")
        except UNKNOWN_OUTCOME:
            return ""
        return answer.body.decode() if answer.status == 503 and text in answer.body.decode() else ""

    return str(wait_for(f"/readyz of {node} says {text!r}", reason, 30))


class SelfManaged:
    """`cluster` must not be started. Its first three nodes are in --join."""

    def __init__(self, cluster: Cluster, size: int) -> None:
        self.nodes: list[Node] = cluster.nodes
        self.size_file: pathlib.Path = cluster.base / "size"
        self.options = [join_option(*self.nodes[:3]), "--allow-join", f"--wanted-size-file={self.size_file}"]
        self.want(size)

    def want(self, size: int) -> None:
        self.size_file.write_text(f"{size}\n")

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            node.start([*own_options(node), *self.options])

    def wait_for_members(self, *nodes: Node) -> None:
        """Waits until exactly these are the members, and all of them vote."""
        names = {node.name for node in nodes}
        wait_for(f"the members {names}", lambda: all(names_at(node) == names and node.healthy() for node in nodes), 60)

    def grow_replace_and_shrink(self) -> None:
        """From the first of ten nodes to three and five, to the other five, and to the first three of these."""
        old, new = self.nodes[:5], self.nodes[5:]
        for size in (3, 5):
            self.want(size)
            self.start(*old[size - 2 : size])
            self.wait_for_members(*old[:size])
        self.options[0] = join_option(old[-1], new[0])  # The list must name a member that runs.
        for done, (leaving, coming) in enumerate(zip(old, new, strict=True), 1):
            leaving.terminate()
            self.start(coming)
            self.wait_for_members(*old[done:], *new[:done])
        self.want(3)
        self.wait_for_members(*new[:3])  # n6, n7 and n8 come before n10.
