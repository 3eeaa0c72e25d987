"""The functions of the C interface that other bindings use and this package does not."""

import json
from concurrent.futures import ThreadPoolExecutor
from ctypes import c_double, c_uint64, c_void_p

import pytest
from cluster import wait_for
from rallypoint import Cancelled, Client
from rallypoint._library import _SIGNATURES, END, checked, invoke, lib
from rallypoint._waiting import run


def test_a_blocking_call_is_answered_or_cancelled(shared: Client) -> None:
    with shared._native.handle as pointer, ThreadPoolExecutor() as pool:

        def call(method: bytes, request: bytes) -> tuple[int, str]:
            return invoke(lib().rp_call, c_void_p(pointer), method, request, c_double(30), 1, None, c_uint64(7))

        def cancel() -> bool:
            lib().rp_cancel(c_void_p(pointer), c_uint64(7))
            return held.done()

        assert json.loads(call(b"/etcdserverpb.KV/Range", b'{"key": "aw=="}')[1])["count"] == "0"
        assert call(b"/no/Method", b"{}") == (12, "there is no method /no/Method")
        held = pool.submit(call, b"/rallypoint.v1.Jobs/Wait", b'{"job": "never", "ended": true}')
        wait_for("the end of the call", cancel, 10)
        assert held.result() == (Cancelled.code, "cancelled")


def test_a_stream_sends_and_is_given_up(shared: Client) -> None:
    stream = shared._native.stream("/etcdserverpb.Lease/LeaseKeepAlive", {})
    with stream.handle as pointer:
        checked(lib().rp_stream_send, c_void_p(pointer), b'{"ID": "%d"}' % shared.grant(60))
        assert run(stream.receive(10))["TTL"] == "60"
        lib().rp_stream_give_up(c_void_p(pointer))
        assert invoke(lib().rp_stream_next, pointer, -1)[0] == END


def test_an_older_library_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(_SIGNATURES, "rp_later", (None,))
    with pytest.raises(OSError, match=r"librallypoint_c\.so is older than this package: it lacks rp_later"):
        lib.__wrapped__()
