"""The image and the chart found no open cluster unasked, and leave an existing cluster alone."""

import shutil
import subprocess
from pathlib import Path

import pytest
from cluster import MakeCluster
from command_line import Cli

IMAGE = {"RALLYPOINT_IN_IMAGE": "1", "ALLOW_NONE_AUTHENTICATION": "no"}
CHART = {"RALLYPOINT_FOUNDING_REFUSAL": "or set allowOpenCluster=true"}


@pytest.mark.parametrize(
    ("variable", "is_refused"),
    [
        ("ALLOW_NONE_AUTHENTICATION=", True),
        ("ALLOW_NONE_AUTHENTICATION=no", True),
        ("ALLOW_NONE_AUTHENTICATION=perhaps", True),
        ("ETCD_ROOT_PASSWORD=\n", True),
        ("ETCD_AUTO_TLS=true", True),
        ("ALLOW_NONE_AUTHENTICATION=yes", False),
        ("RALLYPOINT_ROOT_PASSWORD=secret", False),
        ("ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379", False),
    ],
)
def test_the_images_defaults_need_credentials_or_a_word(
    binary: str, tmp_path: Path, variable: str, is_refused: bool
) -> None:
    name, value = variable.split("=")
    command = [binary, "--image-defaults", "--check-config"]
    done = subprocess.run(command, cwd=tmp_path, env={name: value}, capture_output=True, text=True, check=False)
    assert done.returncode == int(is_refused), done.stdout + done.stderr
    assert ("RALLYPOINT_ROOT_PASSWORD, or set ALLOW_NONE_AUTHENTICATION=yes" in done.stdout) == is_refused


@pytest.mark.parametrize(
    ("variables", "named"), [(IMAGE, "ALLOW_NONE_AUTHENTICATION=yes"), (CHART, "allowOpenCluster=true")]
)
def test_only_the_founding_is_refused(make_cluster: MakeCluster, variables: dict[str, str], named: str) -> None:
    cluster = make_cluster(3, start=False)
    first = cluster.nodes[0]
    cluster.environment = variables
    for node in cluster.nodes:
        node.start()
    assert first.wait_ended_by_itself(60) == 1 and named in first.log_tail()
    for node in cluster.nodes:
        node.kill()

    cluster.environment = {}
    cluster.start()
    first.put("/key", "value")
    for node in cluster.nodes:
        node.terminate()
    shutil.rmtree(first.data_dir)
    cluster.environment = variables
    cluster.start()
    assert first.read("/key").value == "value"


def test_a_backup_founds_no_open_cluster_either(make_cluster: MakeCluster, tmp_path: Path) -> None:
    [node] = make_cluster(1).nodes
    Cli(node.cluster.binary, node.client_url).ok("snapshot", "save", f"{tmp_path}/backup.db")
    node.terminate()
    shutil.rmtree(node.data_dir)
    node.cluster.environment = CHART
    node.more_arguments = [f"--restore-from={tmp_path}/backup.db"]
    assert node.start().wait_ended_by_itself(60) == 1 and "allowOpenCluster=true" in node.log_tail()
