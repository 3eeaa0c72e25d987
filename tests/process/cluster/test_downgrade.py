"""What `rallypoint downgrade` keeps, and what it says beforehand."""

import re
from collections.abc import Callable

from cluster import REPOSITORY, Cluster, wait_for, wait_for_newest_version
from command_line import Cli


def test_manual_maps_releases_as_the_command_does(binary: str) -> None:
    said = " ".join(Cli(binary, "http://127.0.0.1:1").ok("downgrade", "enable", "--help").split())
    manual = (REPOSITORY / "docs" / "reference" / "compatibility.md").read_text()
    pairs = re.findall(r"(\d+\.\d+\.\d+) has (\d+\.0)", said)
    assert pairs == re.findall(r"(?m)^\| `?(\d+\.\d+\.\d+)`? \| `?(\d+\.0)`? \|", manual)
    assert pairs[-1][0] == Cli(binary, "http://127.0.0.1:1").ok("version").split()[2]


def test_quotas_return_and_losses_and_targets_are_named(make_cluster: Callable[..., Cluster]) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    cli = Cli(node.cluster.binary, node.client_url)
    cli.ok("quota", "set", "/team/", "--keys", "1")
    for wrong in ("10.0", "9.0", "five", "0.99.0"):
        code, _, said = cli("downgrade", "enable", wrong)
        assert code != 0 and "valid targets are 8.0, 7.0, 6.0, 5.0, 4.0, 3.0, 2.0, 1.0" in said
    code, _, said = cli("downgrade", "validate", "0.5.0")
    assert code == 0 and said == "Release 0.5.0 has cluster version 8.0.\n"
    code, _, said = cli("downgrade", "validate", "0.4.0")
    assert code == 0 and "has cluster version 7.0" in said and "start script" in said
    assert "slow nodes" in said and "ended jobs" not in said
    said = cli("downgrade", "validate", "0.3.0")[2]
    assert "--compat=0.2" in said and "ended jobs" not in said
    for target in ("5.0", "0.2.0", "v0.2"):
        said = cli("downgrade", "validate", target)[2]
        assert "ended jobs" in said and "Lighthouses" not in said and "quotas" not in said
    for action, target in (("validate", "1.0"), ("enable", "0.1.0")):
        code, out, said = cli("downgrade", action, target)
        assert code == 0 and out.startswith(f"Downgrade {action} success, cluster version 9.0\n")
        assert "Lighthouses" in said and "quotas do not apply meanwhile" in said

    cli.ok("put", "/team/a", "v")
    cli.ok("put", "/team/b", "v")
    node.kill()
    node.start().wait_healthy()
    cli.ok("downgrade", "cancel")
    wait_for("the quota", lambda: "/team/" in cli("quota", "list")[1], 30)
    assert "2 of 1 keys are used" in cli("put", "/team/c", "v")[2]
