"""What scripts for etcdctl 3.7 expect. tests/conformance/etcdctl_output.py compares with that program itself."""

import json
import re
from typing import Any

from cluster import free_ports
from command_line import Cli


def fields_of(text: str) -> dict[str, str]:
    return dict(re.findall(r'"(\w+)" : (.*)', text))


def test_ids_and_fields(make_cluster: Any, binary: str) -> None:
    cli = Cli(binary, f":{make_cluster(1).nodes[0].client_port}")
    own = cli.ok("member", "list").split(",")[0]
    listed = json.loads(cli.ok("member", "list", "-w", "json", "--hex"))
    assert listed["members"][0]["ID"] == listed["header"]["member_id"] == own
    decimal = json.loads(cli.ok("member", "list", "-w", "json"))
    assert decimal["header"]["cluster_id"] == int(listed["header"]["cluster_id"], 16)
    assert fields_of(cli.ok("member", "list", "-w", "fields", "--hex"))["ID"] == own
    peer = f"--peer-urls=http://127.0.0.1:{free_ports(1)[0]}"
    added = json.loads(cli.ok("member", "add", "x", "--learner", peer, "-w", "json", "--hex"))["member"]["ID"]
    assert json.loads(cli.ok("member", "remove", added, "-w", "json", "--hex"))["members"][0]["ID"] == own

    lease = fields_of(cli.ok("lease", "grant", "600", "-w", "fields", "--hex"))["ID"]
    cli.ok("put", "k", "v", f"--lease={lease}")
    assert fields_of(cli.ok("get", "k", "--stream", "-w", "fields", "--hex"))["Lease"] == lease
    assert fields_of(cli.ok("get", "k", "-w", "fields"))["Lease"] == str(int(lease, 16))

    status = fields_of(cli.ok("endpoint", "status", "-w", "fields"))
    assert {"StorageVersion", "DBSizeInUse", "DowngradeTargetVersion", "DowngradeEnabled"} < set(status)
    assert int(status["DBSizeQuota"]) > 0
    assert fields_of(cli.ok("endpoint", "hashkv", "-w", "fields"))["HashRevision"] == status["Revision"]
    assert "--dial-timeout" in cli.ok("options")


def test_members_are_listed_without_a_quorum(make_cluster: Any, binary: str) -> None:
    first, second = make_cluster(2).nodes
    second.kill()
    cli = Cli(binary, first.client_url)
    assert len(cli.ok("member", "list", "--consistency=s").splitlines()) == 2
    code, _, errors = cli("member", "list", "--consistency=x")
    assert code == 4 and "use l or s" in errors
