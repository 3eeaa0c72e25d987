"""What an operator does to data directories, and with the commands that messages advise."""

import pathlib
import re
import shlex
import shutil

from cluster import Node, wait_for
from command_line import Cli
from load import about_data
from self_managed import cluster_id_at


def cli_of(*nodes: Node) -> Cli:
    return Cli(nodes[0].cluster.binary, ",".join(node.client_url for node in nodes))


def wipe(*nodes: Node) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        shutil.rmtree(node.data_dir)


def copy_of(node: Node) -> pathlib.Path:
    """Restarts the member."""
    node.terminate()
    copy = shutil.copytree(node.data_dir, node.data_dir.with_suffix(".copy"), symlinks=True)
    node.start().wait_healthy()
    return pathlib.Path(copy)


def roll_back(node: Node, copy: pathlib.Path) -> None:
    wipe(node)
    shutil.copytree(copy, node.data_dir, symlinks=True)


def save(node: Node, value: str) -> str:
    node.put("/k", value)
    path = str(node.cluster.base / f"{value}.db")
    cli_of(node).ok("snapshot", "save", path)
    return path


def restore(node: Node, path: str, *options: str) -> None:
    own = ("--name", node.name, "--data-dir", str(node.data_dir), "--initial-advertise-peer-urls", node.peer_url)
    cli_of(node).ok("snapshot", "restore", path, *own, *options)


def recover(node: Node, answer: str = "yes\n") -> tuple[int, str, str]:
    return cli_of(node)("recover", "--data-dir", str(node.data_dir), stdin=answer)


def assert_one_cluster(nodes: list[Node], value: str) -> None:
    for node in nodes:
        node.wait_healthy(30)
    nodes[0].put("/written", "once")
    with about_data():
        assert len({cluster_id_at(node) for node in nodes}) == 1
        assert [(node.read("/k").value, node.read("/written").value) for node in nodes] == [(value, "once")] * len(
            nodes
        )


def follow(message: str, command: str, *nodes: Node, file: str = "FILE") -> None:
    """Runs the advised command that begins with these words, on all nodes at once. `file` stands for FILE."""
    advised = [text for text in re.findall(r"['`]rallypoint ([^'`]+)['`]", message) if text.startswith(command)]
    assert advised, f"{command!r} is not advised in: {message}"
    words = [file if word == "FILE" else word for word in shlex.split(advised[-1])]
    processes = [cli_of(node).start(*words, "--data-dir", str(node.data_dir)) for node in nodes]
    for process in processes:
        out, err = process.communicate("yes\n", 60)
        assert process.returncode == 0, out + err


def wait_for_status(node: Node, text: str) -> str:
    """Waits until `status` fails and has this text."""

    def printed() -> str:
        code, out, err = cli_of(node)("status")
        return out + err if code == 1 and text in out + err else ""

    return str(wait_for(f"the status of {node} says {text!r}", printed, 40))


def set_aside(node: Node) -> list[str]:
    return sorted(path.name for path in node.data_dir.glob("*-[0-9]*") if (path / "wal").exists())
