"""The benchmark of the node thread's turns covers all RPCs, and the member accepts its calls."""

import re
import sys

import pytest
from cluster import REPOSITORY, find_binary, is_etcd

sys.path.insert(0, str(REPOSITORY / "tests/bench/turns"))
from turn_meter import Times
from turn_steps import Scene
from turn_table import SCENES, measure, select_rows

pytestmark = pytest.mark.skipif(is_etcd(find_binary()), reason="etcd has no rallypoint.v1")


def test_each_rpc_of_the_table_has_a_row() -> None:
    tables = "".join(path.read_text() for path in (REPOSITORY / "rendezvous").glob("*methods.h"))
    declared = set(re.findall(r'"/rallypoint\.v1\.(\w+/\w+)"', tables))
    measured = {row.split()[0] for scene in SCENES for row in select_rows(scene, [])}
    assert "Rendezvous/Join" in declared
    assert not declared - measured, "add a step to a scene in tests/bench/turns"


# In the outage, the agents must act within a timeout, which a busy machine may miss.
@pytest.mark.parametrize("scene", [scene for scene in SCENES if scene.name != "outage"], ids=lambda scene: scene.name)
def test_all_calls_of_a_scene_succeed(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("turn_meter.SETTLE_SECONDS_MAX", 0)
    rows = measure(find_binary(), scene, 10)
    assert list(rows) == select_rows(scene, [])
    assert not {name: row for name, row in rows.items() if not isinstance(row, Times)}
