"""The headline benchmark reports its results truly, and does not mix those of different set-ups. No server runs."""

import sys
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest
from cluster import REPOSITORY

sys.path.insert(0, str(REPOSITORY / "tests/bench"))
from headline import check_same_setup
from headline_goals import CREATION, PACED_PUT, PUTS_OF_64
from headline_pages import create_empty_pages, write_pages
from headline_parts import FULL, execute, measure_latency, measure_overload
from headline_results import ANSWERED, FAILED, RECOVERY

SETUP = {
    "commit": "0123456789",
    "lines": 12_600,
    "cpu": "Z80",
    "cores": 2,
    "memory_gib": 8,
    "linux": "6.1",
    "versions": {"rallypoint": "Ours 1", "etcd": "etcd 2", "zookeeper": "ZooKeeper 3", "redis": "Redis 4"}
    | {"dragonboat": "dragonboat 5", "earlier": "Ours 0"},
    "plan": vars(FULL),
}


def open_run(server: str, rate: int, p99: float, failed: float = 0) -> dict:
    times = {"p50, ms": 2, "p99, ms": p99, "p99.9, ms": p99}
    return {"server": server, "row": rate, ANSWERED: rate * (1 - failed / 100), FAILED: failed, **times}


RUNS = {
    "latency": [
        open_run("rallypoint", 500, 10),
        open_run("rallypoint", 1000, 150),
        open_run("rallypoint", 2000, 90),
        open_run("etcd", 500, 5020, failed=20),
        {"server": "etcd", "row": 1000, "error": "exit status 1"},
    ],
    "mix": [
        {"server": server, "row": "mix", "writes/s": rate, "p99, ms": p99}
        for server, rate, p99 in (("rallypoint", 6000, 80), ("rallypoint", 7000, 100), ("etcd", 2000, 400))
    ],
    "watchers": [
        {"server": "rallypoint", "row": "watchers", CREATION: wait, "elections": elections}
        for wait, elections in ((50, 0), (60, 0), (900, 1))
    ],
    "overload": [
        {"server": "rallypoint", "row": "overload", RECOVERY: 0.1},
        {"server": "rallypoint", "row": "overload", "error": "exit status 1"},
    ],
    "distant": [
        {"server": server, "row": "distant", PACED_PUT: median, PUTS_OF_64: rate}
        for server, median, rate in (("rallypoint", 4, 1000), ("earlier", 5, 900), ("etcd", 8, 500))
    ],
    "calls": [
        {"server": "rallypoint", "row": "put-64", "rate": 900, "cpu": 5},
        {"server": "etcd", "row": "put-64", "error": "put failed"},
    ],
}
SAVED = {"setup": SETUP, "parts": {name: {"date": "2020-01-01", "seconds": 60, "runs": RUNS[name]} for name in RUNS}}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "README.md").write_text("Before\n<!-- begin: figures -->\nStale\n<!-- end: figures -->\nAfter\n")
    create_empty_pages(tmp_path)
    write_pages(SAVED, tmp_path)
    return tmp_path


def test_only_the_text_between_the_markers_changes(root: Path) -> None:
    page = (root / "README.md").read_text()
    assert page.startswith("Before\n") and page.endswith("\nAfter\n") and "Stale" not in page
    assert "3.2 times as many writes as etcd 2" in page
    write_pages(SAVED, root)
    assert (root / "README.md").read_text() == page


def test_a_page_without_its_markers_is_refused(root: Path) -> None:
    (root / "README.md").write_text("<!-- begin: figures -->\n")
    with pytest.raises(SystemExit, match="end: figures"):
        write_pages(SAVED, root)


def test_figures_are_medians_and_a_fast_run_does_not_hide_a_slow_one(root: Path) -> None:
    page = (root / "tests/bench/README.md").read_text()
    assert "3.2 times as many writes as etcd 2: 6,500 a second with a p99 of 90 ms, against 2,000 with 400 ms" in page
    assert "| writes/s | 6,500 (6,000 to 7,000) | 2,000 |" in page
    assert "below 100 ms up to 500 writes a second. etcd's is not below 100 ms even at 500 " in page


def test_failures_are_shown_and_never_count_as_times(root: Path) -> None:
    page = (root / "tests/bench/README.md").read_text()
    assert "| etcd 2 | 500 | 400 | 20 | 2 | failed | failed |" in page
    assert "| etcd 2 | 1,000 | (no result) |" in page
    assert "| put, 64 callers | per second | 900 | (no result) |  |  |" in page
    assert "calls, put-64, etcd: put failed" in page
    plot = ElementTree.parse(root / "tests/bench/latency.svg")
    assert len(plot.findall("{*}circle[@fill='#fff']")) == 3  # The legend and both panels have one.


def test_a_goal_is_judged_in_its_direction(root: Path) -> None:
    page = (root / "tests/bench/README.md").read_text()
    assert "longest wait of a put, ms | 60 | (no result) | at most 100 | met |" in page
    assert "2,000 puts/s, over ours | 2 | 1.6 | at least 1.6 | met |" in page
    assert "64 callers, over etcd's | 2 | 1.8 | at least 2.5 | missed |" in page
    assert "syncs of 2 ms, it serves 2.0 times as many small puts" in page


def test_no_median_hides_an_election_or_a_failed_run(root: Path) -> None:
    page = (root / "tests/bench/README.md").read_text()
    assert "in all runs | 1 | (no result) | at most 0 | missed |" in page
    assert "recovery, s | 0.1 | (no result) | at most 1 | unknown |" in page


def test_the_goals_alone_leave_the_headline_figures(root: Path) -> None:
    figures = (root / "README.md").read_text()
    write_pages({"setup": SETUP, "parts": {}}, root, only_goals=True)
    assert (root / "README.md").read_text() == figures
    assert "| met |" not in (root / "tests/bench/README.md").read_text()


def test_a_run_without_a_recovery_counts_with_the_whole_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headline_parts.execute", lambda *_: (f"= {RECOVERY}: +Inf\n", {}))
    bench = SimpleNamespace(plan=FULL, binaries=dict.fromkeys(SETUP["versions"]))
    assert {run[RECOVERY] for run in measure_overload(bench)} == {20}


@pytest.mark.parametrize("field", ["commit", "cpu", "versions"])
def test_results_of_another_setup_are_refused(field: str) -> None:
    check_same_setup(SETUP, dict(SETUP))
    with pytest.raises(SystemExit, match=f"{field}.*--fresh"):
        check_same_setup(SETUP, SETUP | {field: "other"})


def test_the_load_rises_until_two_rates_in_a_row_overload_a_server(monkeypatch: pytest.MonkeyPatch) -> None:
    failed = {"rallypoint": [0, 5, 0.5, 5, 50], "etcd": [5, 100]}
    monkeypatch.setattr(
        "headline_parts.run_scale", lambda _, server, *flags: {FAILED: failed[server].pop(0), "p99, ms": 1}
    )
    rates = [run["row"] for run in measure_latency(SimpleNamespace(plan=FULL))]
    assert rates == [500, 500, 1000, 1000, 1500, 2000, 3000]


def test_a_program_that_fails_or_hangs_gives_an_error() -> None:
    assert execute(["sh", "-c", "echo 3 calls have failed; exit 1"], 60)[1] == {"error": "3 calls have failed"}
    assert execute(["sleep", "600"], 0.01)[1] == {"error": "it did not end in 0.01 s"}
