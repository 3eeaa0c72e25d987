"""The programs that read the compose file, the workflow, the chart and the package's scripts accept them."""

import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from cluster import REPOSITORY
from downloads import make_once, read_group, run
from runc_hosts import output

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def tools() -> dict[str, str]:
    """Returns an environment whose PATH has them."""
    if not shutil.which("micromamba"):
        pytest.skip("it needs micromamba, which fetches the programs that Debian lacks")
    names = read_group("conda-packages")
    command = ["micromamba", "create", "-qy", "--override-channels", "-c", "conda-forge", *names]
    folder = make_once("package-tools", names, lambda folder: run(*command, "-p", folder))
    return {**os.environ, "PATH": f"{folder}/bin:{folder}/libexec/docker/cli-plugins:{os.environ['PATH']}"}


def test_compose_accepts_the_file(tools: dict[str, str]) -> None:
    said = output("docker-compose", "-f", "deploy/compose.yaml", "config", "--format=json", cwd=REPOSITORY, env=tools)
    services = json.loads(said)["services"]
    assert [service["volumes"][0]["source"] for service in services.values()] == ["n1", "n2", "n3"]
    assert {service["ports"][0]["host_ip"] for service in services.values()} == {"127.0.0.1"}


def test_workflows_and_scripts_pass_their_linters(tools: dict[str, str]) -> None:
    output("actionlint", REPOSITORY / ".github/workflows/ci.yml", env=tools)
    output("shellcheck", "postinst", "prerm", "postrm", cwd=REPOSITORY / "deploy/release/debian", env=tools)


def test_helm_renders_the_archive_as_it_renders_the_folder(
    tools: dict[str, str], packed: Callable[[str, str], Path]
) -> None:
    archive, folder = packed("chart", "*.tgz"), REPOSITORY / "deploy/helm/rallypoint"
    rendered = output("helm", "template", "rp", archive, env=tools)
    assert "kind: StatefulSet" in rendered and rendered == output("helm", "template", "rp", folder, env=tools)
