"""The recipes of docs/operations and docs/reference work as written, and each has at most three commands.

Only addresses, paths and the interval of backups are replaced. This file plays the part of systemctl, and gives members
and clients their certificates.
"""

import os
import pathlib
import re
import shlex
import shutil
import subprocess

import pytest
from cluster import ETCD, REPOSITORY, Cluster, MakeCluster, Node, wait_for, wait_for_newest_version
from command_line import Cli
from manual_recipes import RECIPES, commands_of
from real_etcd import require_server
from self_managed import SelfManaged, cluster_id_at, names_at, own_options, wait_for_reason
from v3 import V3, V3Error

START = "Start a cluster that manages its members"
MEMBERS_PAGE = REPOSITORY / "docs/operations/members.md"


def tls_options(name: str, folder: pathlib.Path) -> list[str]:
    """The manual's variables for the certificates of a member, as options that etcd knows too."""
    variables = re.findall(r"RALLYPOINT_(\w+_(?:FILE|CN))=(\S+)", MEMBERS_PAGE.read_text())
    options = [f"--{variable.lower().replace('_', '-')}={value}" for variable, value in variables]
    return [option.replace("$NAME", name).replace("=certs/", f"={folder}/") for option in options]


class Machines:
    """The machines a to e. Each has its own folder for /var/lib and /etc, and all share the working directory."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.nodes = dict(zip("abcde", cluster.nodes, strict=True))
        self.group = SelfManaged(cluster, 3)
        for name, node in self.nodes.items():
            node.name, node.data_dir = name, cluster.base / name / "rallypoint"
            node.data_dir.mkdir(parents=True)
            cluster.certificates.add_member(name)
            node.tls_arguments = tls_options(name, cluster.certificates.directory)
        (cluster.base / "rallypoint").symlink_to(cluster.binary)
        (cluster.base / "etcdutl").symlink_to(shutil.which("etcdutl") or shutil.which("etcdctl"))
        self.has_size = True
        self.variables: dict[str, str] = {}

    def __getitem__(self, names: str) -> list[Node]:
        return [self.nodes[name] for name in names]

    def localize(self, text: str, node: Node) -> str:
        if "$OPTIONS" in text:
            text = text.replace("rallypoint $OPTIONS", self.usual_start())
        text = text.replace("$ETCD_OPTIONS", shlex.join(self.etcd_options(node)))
        text = text.replace("$PEER_TLS", shlex.join(one for one in node.tls_arguments if one.startswith("--peer-")))
        text = text.replace("$IP", f"10.0.0.{node.number}").replace("$NAME", node.name)
        text = text.replace("$LIST", self.members_for_etcd()).replace("/mnt", str(self.cluster.base))
        text = text.replace("--backup-interval 6h", "--backup-interval 1s")  # The first one would wait for 20 s.
        text = text.replace("/var/lib", str(node.data_dir.parent)).replace("/etc/rallypoint", str(node.data_dir.parent))
        for other in self.nodes.values():
            text = text.replace(f"10.0.0.{other.number}:2379", f"127.0.0.1:{other.client_port}")
            text = text.replace(f"10.0.0.{other.number}:2380", f"127.0.0.1:{other.peer_port}")
        assert not re.search(rf"10\.0\.0|[ =]/(?!{re.escape(str(self.cluster.base)[1:])})\w", text), text
        return text

    def members_for_etcd(self) -> str:
        return ",".join(f"{node.name}={node.peer_url}" for node in self["abc"])

    def etcd_options(self, node: Node) -> list[str]:
        folder = node.data_dir.parent / "etcd"
        return [*node.arguments()[1:], f"--data-dir={folder}", "--initial-cluster", self.members_for_etcd()]

    def start_etcd(self, node: Node) -> None:
        require_server(ETCD)
        node.start([ETCD, *self.etcd_options(node)])

    def usual_start(self) -> str:
        text = commands_of(START)[1][0]
        return text if self.has_size else re.sub(r"--wanted-size-file \S+", "", text)

    def start_member(self, text: str, node: Node) -> None:
        options = shlex.split(self.localize(text, node))[1:]
        if "--listen-client-urls" not in options:  # The default ports may be taken.
            options += ["--listen-client-urls", node.client_url, "--listen-peer-urls", node.peer_url]
        node.start([self.cluster.binary, *options, *node.tls_arguments, *self.cluster.arguments])

    def client_variables(self, node: Node) -> dict[str, str]:
        variables = {"ETCDCTL_ENDPOINTS": node.client_url}
        return variables | ({"ETCDCTL_CACERT": self.cluster.certificates.ca} if node.tls else {})

    def execute(self, text: str, node: Node) -> None:
        if "&& systemctl start " in text:
            first, text = text.rsplit("&& ", 1)
            self.execute(first, node)
        if text == "systemctl start rallypoint":
            text = self.usual_start()
        if text == "systemctl stop rallypoint":
            node.terminate()
        elif text == "systemctl stop etcd":
            node.process.may_end = True
            node.terminate(60)
        elif text == "systemctl start etcd":
            self.start_etcd(node)
        elif text.startswith(("rallypoint --name", "rallypoint $")) and "--check-config" not in text:
            self.start_member(text, node)
        else:
            variables = {"PATH": f"{self.cluster.base}:{os.environ['PATH']}", **self.client_variables(node)}
            variables |= {"TSAN_OPTIONS": os.environ.get("TSAN_OPTIONS", ""), **self.variables}
            command = ["bash", "-ec", self.localize(text, node)]
            subprocess.run(command, cwd=self.cluster.base, env=variables, input=b"yes\n", timeout=60, check=True)

    def run(self, title: str, steps: slice = slice(None)) -> None:
        for text, names in commands_of(title)[steps]:
            for node in self[names]:
                self.execute(text, node)

    def write_size_files(self) -> None:
        for node in self.nodes.values():
            self.execute(commands_of(START)[0][0], node)

    def found(self) -> None:
        self.write_size_files()
        self.run(START)
        self.group.wait_for_members(*self["abc"])
        V3(self.nodes["a"]).put("k", "v")

    def restart_without_size(self) -> None:
        self.has_size = False
        for node in self["abc"]:
            node.terminate()
            self.execute("systemctl start rallypoint", node)
            node.wait_healthy()

    def erase(self, names: str) -> None:
        for node in self[names]:
            node.kill()
        for node in self[names]:
            shutil.rmtree(node.data_dir)

    def check(self, names: str) -> None:
        self.group.wait_for_members(*self[names])
        assert [V3(node).get("k") for node in self[names]] == ["v"] * len(names)


@pytest.fixture
def machines(make_cluster: MakeCluster, own: bool) -> Machines:
    if not own:
        pytest.skip("these are Rallypoint's recipes")
    return Machines(make_cluster(5, "--quota-backend-bytes=4000000", start=False, tls=True))


def test_each_recipe_has_at_most_three_commands_and_a_test() -> None:
    source = pathlib.Path(__file__).read_text() + (REPOSITORY / "tests/buckets/test_buckets.py").read_text()
    for recipe in RECIPES:
        assert len(commands_of(recipe.title)) <= 3 and f'"{recipe.title}"' in source, recipe


def test_growing_shrinking_and_replacing(machines: Machines) -> None:
    machines.found()
    machines.run("Grow")
    machines.check("abcde")
    machines.run("Shrink", slice(1))
    machines.check("abc")
    machines.run("Shrink", slice(1, None))
    machines.run("Replace a lost or damaged disk")
    machines.check("abc")
    machines.run("Replace a machine")
    machines.check("abd")


def test_members_without_a_wanted_size(machines: Machines) -> None:
    machines.found()
    machines.restart_without_size()
    machines.nodes["c"].process.may_end = True
    machines.run("Replace a machine with etcd's commands")
    machines.check("abd")
    machines.nodes["d"].kill()
    machines.execute("rallypoint member remove d", machines.nodes["a"])
    machines.erase("d")
    machines.run("Add a member without a wanted size")
    machines.check("abd")


def test_recovering_and_restoring(machines: Machines) -> None:
    machines.found()
    first = machines.nodes["a"]
    machines.erase("bc")
    wait_for_reason(first, "rallypoint recover")
    machines.run("The quorum is lost")
    machines.check("abc")
    machines.run("Save a backup")
    recovered_id = cluster_id_at(first)
    machines.run("Grow")
    machines.check("abcde")
    V3(first).put("k", "after the backup")
    machines.run("Restore a whole cluster")
    machines.check("abcde")
    assert cluster_id_at(first) != recovered_id


def test_scheduling_backups_and_restoring_at_the_start(machines: Machines) -> None:
    first, folder = machines.nodes["a"], machines.cluster.base / "backups"
    machines.write_size_files()
    machines.run("Schedule backups")
    machines.group.wait_for_members(*machines["abc"])
    V3(first).put("k", "v")
    revision, command = str(V3(first).revision()), Cli(machines.cluster.binary, first.client_url)

    def is_newest_current() -> bool:
        newest = max(folder.glob("*.db"), key=lambda path: int(path.stem.rpartition("-")[2]), default=None)
        return newest is not None and command("snapshot", "status", str(newest))[1].split(", ")[1:2] == [revision]

    wait_for("a backup with the key", is_newest_current, 60)
    machines.erase("abc")
    machines.run("Restore at the start")
    machines.check("abc")


def test_undoing_a_delete(machines: Machines) -> None:
    machines.found()
    first = machines.nodes["a"]
    V3(first).put("config/k", "v")
    machines.variables["REV"] = f"{V3(first).revision() + 1} --yes"  # There is no terminal.
    machines.execute("rallypoint del --prefix config/", first)
    machines.run("Undo a delete")
    assert V3(first).get("config/k") == "v"


def test_a_drill_and_then_a_second_cluster(machines: Machines) -> None:
    machines.found()
    first, drill = machines["ad"]
    drill.tls, drill.tls_arguments = None, []  # The copy listens on loopback, without TLS.
    drill.client_url, drill.peer_url = (url.replace("https", "http") for url in (drill.client_url, drill.peer_url))
    first.terminate()
    shutil.copytree(first.data_dir, drill.data_dir, dirs_exist_ok=True, symlinks=True)
    machines.run("Run a drill", slice(2))
    drill.wait_healthy()
    machines.run("Run a drill", slice(2, None))
    assert V3(drill).get("k") == "v" and names_at(drill) == {"d"}

    machines.erase("a")
    for node in machines["bc"]:
        node.pause()
    machines.variables["ID"] = cluster_id_at(first.start(own_options(first)).wait_healthy())
    V3(first).put("own", "v")
    for node in machines["bc"]:
        node.resume()
    first.wait_logged("two clusters take writes", 30)
    machines.run("Two clusters take writes")
    machines.check("abc")


def test_restoring_with_etcdutl(machines: Machines) -> None:
    machines.found()
    wait_for_newest_version(machines.nodes["a"])
    machines.run("Save a backup")
    machines.erase("abc")
    machines.run("Restore with etcdutl")
    machines.check("abc")


def test_moving_from_etcd_and_back(machines: Machines) -> None:
    nodes = machines["abc"]
    machines.write_size_files()
    for node in nodes:
        machines.start_etcd(node)
    for node in nodes:  # Two are a quorum, while the third may not have made its files yet.
        node.wait_healthy(60)
    V3(nodes[0]).put("k", "v")
    machines.run("Move from etcd with a snapshot", slice(1))
    for node in nodes:
        node.kill()
        shutil.rmtree(node.data_dir.parent / "etcd")
    machines.run("Move from etcd with a snapshot", slice(1, None))
    machines.check("abc")
    V3(nodes[0]).put("k", "changed")
    wait_for_newest_version(nodes[0])
    machines.run("Move back to etcd", slice(1))
    for node in nodes:
        node.kill()
    machines.run("Move back to etcd", slice(1, None))
    assert [V3(node.wait_healthy(60)).get("k") for node in nodes] == ["changed"] * 3
    assert names_at(nodes[0]) == {"a", "b", "c"}


def test_moving_from_etcd_in_place(machines: Machines) -> None:
    for node in machines["abc"]:
        machines.start_etcd(node)
    for node in machines["abc"]:  # Two are a quorum, while the third may not have made its files yet.
        node.wait_healthy(60)
    V3(machines.nodes["a"]).put("k", "v")
    machines.run("Move from etcd in place")
    machines.check("abc")


def test_freeing_a_full_quota(machines: Machines) -> None:
    machines.found()
    first = machines.nodes["a"]
    with pytest.raises(V3Error, match="database space exceeded"):
        for number in range(20):
            V3(first).put(f"unneeded/{number}", "x" * 500_000)
    machines.run("The quota or the disks are full")
    machines.check("abc")
    wait_for("the end of the alarm", lambda: not V3(first).post("/maintenance/alarm").get("alarms"), 30)
    V3(first).put("again", "x" * 500_000)
