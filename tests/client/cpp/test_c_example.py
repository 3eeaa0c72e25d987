"""The example of docs/clients/c.md, compiled as C and linked with librallypoint_c.so."""

import json
import pathlib
import re
import subprocess
from collections.abc import Callable

from cluster import REPOSITORY, Cluster, find_c_library, free_ports
from cpp_manual import EXAMPLES, blocks_of

SOURCE = EXAMPLES / "put_and_watch.c"
FOLDER = REPOSITORY / "client" / "c"


def test_the_example_works_and_reports_a_missing_cluster(
    make_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    library, program = pathlib.Path(find_c_library()).resolve(), tmp_path / "example"
    flags = ["-std=c99", "-pedantic", "-Wall", "-Wextra", "-Werror", f"-I{FOLDER}", f"-Wl,-rpath,{library.parent}"]
    subprocess.run(["cc", *flags, SOURCE, library, "-o", program], check=True)

    printed = subprocess.check_output([program, make_cluster(1).nodes[0].client_url], text=True, timeout=120)
    put, found, created, deleted, changes = (json.loads(line.partition(": ")[2]) for line in printed.splitlines())
    assert [(pair["value"], pair["mod_revision"]) for pair in found["kvs"]] == [("aGVsbG8=", put["header"]["revision"])]
    assert created["created"] and deleted["deleted"] == "1"
    assert [(event["type"], event["kv"]["key"]) for event in changes["events"]] == [("DELETE", "Z3JlZXRpbmc=")]

    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    failed = subprocess.run([program, nobody], capture_output=True, text=True, timeout=60, check=False)
    assert failed.returncode == 1 and nobody in failed.stderr


def test_the_manual_has_the_example_and_each_function() -> None:
    assert blocks_of("docs/clients/c.md", "c") == [SOURCE.read_text()]
    declared = set(re.findall(r"\b(rp_\w+)\(", (FOLDER / "rallypoint_c.h").read_text()))
    assert set(re.findall(r"`(rp_\w+)\(", (REPOSITORY / "docs/clients/c.md").read_text())) == declared
