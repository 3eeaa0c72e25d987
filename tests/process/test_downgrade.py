"""What `rallypoint downgrade` keeps, and what it says beforehand."""

from collections.abc import Callable

from cluster import Cluster, wait_for, wait_for_newest_version
from command_line import Cli


def test_quotas_return_and_losses_and_targets_are_named(make_cluster: Callable[..., Cluster]) -> None:
    node = make_cluster(1).nodes[0]
    wait_for_newest_version(node)
    cli = Cli(node.cluster.binary, node.client_url)
    cli.ok("quota", "set", "/team/", "--keys", "1")
    for wrong in ("9.0", "6.0", "five"):
        code, _, said = cli("downgrade", "enable", wrong)
        assert code != 0 and "valid targets are 5.0, 4.0, 3.0, 2.0, 1.0" in said
    said = cli("downgrade", "validate", "5.0")[2]
    assert "ended jobs" in said and "Lighthouses" not in said and "quotas" not in said
    for action in ("validate", "enable"):
        code, out, said = cli("downgrade", action, "1.0")
        assert code == 0 and out.startswith(f"Downgrade {action} success, cluster version 6.0\n")
        assert "Lighthouses" in said and "quotas do not apply meanwhile" in said

    cli.ok("put", "/team/a", "v")
    cli.ok("put", "/team/b", "v")
    node.kill()
    node.start().wait_healthy()
    cli.ok("downgrade", "cancel")
    wait_for("the quota", lambda: "/team/" in cli("quota", "list")[1], 30)
    assert "2 of 1 keys are used" in cli("put", "/team/c", "v")[2]
