"""Values, ranges, transactions and the numbers in results."""

import array
import concurrent.futures
import http

import pytest
import rallypoint
from rallypoint import Client, _native
from rallypoint.security import Security, Tls


def test_numbers_are_stored_as_text_and_other_objects_are_refused(shared: Client, prefix: str) -> None:
    numbers = [(5, b"5"), (10**13, b"10000000000000"), (0, b"0"), (-0.5, b"-0.5"), (http.HTTPStatus.OK, b"200")]
    for value, stored in [*numbers, (memoryview(b"ab"), b"ab"), (array.array("B", [1]), b"\1"), ([1, 2], b"\1\2")]:
        shared.put(prefix, value)
        assert shared.get(prefix) == stored
    for value in (True, None, {}, {1: 2}, ["a"], object()):
        with pytest.raises(TypeError, match="a value must be"):
            shared.put(prefix, value)
    for call in (shared.get, shared.delete, shared.watch, shared.range):
        with pytest.raises(TypeError, match="a key must be"):
            call(5)


def test_an_error_has_its_reason(shared: Client) -> None:
    with pytest.raises(rallypoint.OutOfRange) as future:
        shared.get("k", revision=10**9)
    with pytest.raises(rallypoint.InvalidArgument) as empty:
        shared.delete("")
    with pytest.raises(rallypoint.RallypointError) as unreadable:
        _native.Native(["https://127.0.0.1:1"], security=Security(Tls(__file__))).probe(5)
    assert [one.value.reason for one in (future, empty, unreadable)] == ["FUTURE_REVISION", "", "BAD_CERTIFICATE"]


def test_the_empty_prefix_means_all_keys(shared: Client) -> None:
    shared.put("k", "v")
    assert shared.delete("", prefix=True) > 0 and shared.range("", prefix=True) == []
    with pytest.raises(rallypoint.InvalidArgument):
        shared.delete("")


def test_the_numbers_of_a_job_are_numbers(shared: Client) -> None:
    shared._call(
        "/rallypoint.v1.Rendezvous/Join",
        {
            "run": "j",
            "node": {"name": "a", "incarnation": 1, "local_world_size": 1},
            "config": {"min_nodes": 1, "max_nodes": 1},
        },
    )
    job = rallypoint.Job(shared, "j", rank=0)
    job.report(1)
    for fields in (job.show(), job.history()[0], job.workers()[0]):
        assert [name for name, value in fields.items() if isinstance(value, str) and value.isdigit()] == []
    assert job.show().keys() >= rallypoint.JobInfo.__annotations__.keys()


def test_ranges_are_sorted_filtered_and_counted(shared: Client, prefix: str) -> None:
    revisions = [shared.put(prefix + key, value) for key, value in ("b1", "c3", "a2")]
    for options, expected in (
        ({"descending": True}, b"cba"),
        ({"sort_by": "value"}, b"bac"),
        ({"sort_by": "mod_revision", "descending": True, "limit": 2}, b"ac"),
        ({"min_mod_revision": revisions[1], "serializable": True}, b"ac"),
        ({"max_create_revision": revisions[1]}, b"bc"),
    ):
        found = shared.range(prefix, prefix=True, **options)
        assert bytes(pair.key[-1] for pair in found) == expected
        assert (found.total, found.more, found.revision) == (3, "limit" in options, revisions[2])
    with pytest.raises(TypeError, match="sort_by"):
        shared.range(prefix, sort="key")
    with pytest.raises(rallypoint.InvalidArgument, match="mod_revision"):
        shared.range(prefix, sort_by="age")


def test_transactions_compare_each_field_and_return_each_result(shared: Client, prefix: str) -> None:
    from rallypoint import Txn, txn

    key, lease = prefix + "k", shared.grant(60)
    created, changed = shared.put(key, "a"), shared.put(key, "b", lease)
    for field, value in (
        (txn.version, 2),
        (txn.create_revision, created),
        (txn.mod_revision, changed),
        (txn.lease, lease),
    ):
        assert shared.txn(Txn().when(field(key) == value, field(key) < value + 1, field(key) > value - 1))
        assert not shared.txn(Txn().when(field(key) != value))
    inner = Txn().when(txn.missing(prefix, prefix=True)).otherwise(txn.get(key))
    result = shared.txn(Txn().when(txn.value(key) > "a").then(txn.put(key, "c", prev_kv=True), inner))
    assert result.results[0][0].value == b"b" and result.revision == changed + 1
    assert not result.nested[0] and result.nested[0].results[0][0].value == b"c"
    assert shared.txn(Txn().then(txn.delete(key))).results[0].total == 1
    for misuse in (
        lambda: txn.exists("a") and txn.exists("b"),
        lambda: Txn().when(True),
        lambda: Txn().then(txn.exists("a")),
        lambda: txn.value("a") < 10,
        lambda: shared.txn([txn.exists("a")]),
    ):
        with pytest.raises(TypeError):
            misuse()


def test_each_depth_of_a_transaction_is_answered_or_has_no_effect(shared: Client, prefix: str) -> None:
    for levels in (30, 33, 48, 49, 50, 51):
        shared.put(prefix, "old")
        request = rallypoint.Txn().then(rallypoint.txn.put(prefix, "new", prev_kv=True))
        for _ in range(levels - 1):
            request = rallypoint.Txn().then(request)
        try:
            result = shared.txn(request)
        except rallypoint.InvalidArgument:
            assert levels > 49 and shared.get(prefix) == b"old"
            continue
        for _ in range(levels - 1):
            result = result.nested[0]
        assert result.results[0][0].value == b"old" and shared.get(prefix) == b"new"


def test_increments_of_several_threads_all_count(shared: Client, prefix: str) -> None:
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(shared.increment, [prefix] * 20)) == list(range(1, 21))
    shared.put(prefix, "text")
    with pytest.raises(rallypoint.InvalidArgument, match="not an integer"):
        shared.increment(prefix)
