"""The package and its process: forks, pickling, Ctrl-C and timeouts while the cluster is away."""

import asyncio
import contextlib
import pickle
import time

import pytest
import rallypoint
from cluster import free_ports
from programs import run_program
from rallypoint import Client, aio


@pytest.fixture
def nobody() -> list[str]:
    return [f"127.0.0.1:{free_ports(1)[0]}"]


def test_a_child_works_although_other_threads_were_inside_protobuf(shared: Client) -> None:
    code = """
        import contextlib
        def look_up():  # The search for a long unknown name holds protobuf's mutex most of the time.
            name = "/" + "a." * 2000 + "b/C"
            while True:
                with contextlib.suppress(rallypoint.RallypointError):
                    client._call(name, {})
        def read():
            while True:
                client.get("k")
        client.get("k")
        for work in (look_up, read):
            threading.Thread(target=work, daemon=True).start()
        for number in range(40):
            if (pid := os.fork()) == 0:
                signal.alarm(20)
                client.get("k")
                os._exit(0)
            assert os.waitpid(pid, 0)[1] == 0, f"child {number} hung"
    """
    run_program(code, shared.endpoints)


def test_a_child_that_exits_releases_nothing_of_its_parent(shared: Client) -> None:
    code = """
        with rallypoint.Lock(client, "fork/lock"), rallypoint.Election(client, "fork/election") as election:
            with client.lease(60) as lease, rallypoint.Server() as server:
                election.campaign()
                client.put("fork/key", "v", lease)
                if (pid := os.fork()) == 0:
                    sys.exit(lease.lost)
                print(os.waitpid(pid, 0)[1], len(client.range("fork/", prefix=True)), os.path.isdir(server._own_dir))
    """
    # Python itself warns of each fork in a process with threads.
    assert run_program(code, shared.endpoints, PYTHONWARNINGS="ignore:This process") == "0 3 True\n"


def test_ctrl_c_ends_calls_while_the_cluster_is_away(nobody: list[str]) -> None:
    code = """
        signal.signal(signal.SIGINT, signal.default_int_handler)
        client = rallypoint.Client(timeout=10)
        calls = [lambda: client.get("k"), lambda: client.watch("k"), rallypoint.Lock(client, "l").acquire]
        for call in [*calls, rallypoint.Job(client, "j").checkpointing().__enter__]:
            began = time.monotonic()
            try:
                threading.Timer(0.05, os.kill, (os.getpid(), signal.SIGINT)).start()
                call()
            except KeyboardInterrupt:
                assert time.monotonic() - began < 8
                print("interrupted")
    """
    assert run_program(code, nobody).count("interrupted") == 4


def test_a_very_short_timeout_is_a_timeout(nobody: list[str]) -> None:
    code = """
        signal.alarm(10)
        for timeout in (0.0005, 1e-9):
            try:
                rallypoint.Client(timeout=timeout).get("k")
            except (rallypoint.Unavailable, rallypoint.DeadlineExceeded):
                print("ended")
    """
    assert run_program(code, nobody) == "ended\nended\n"


def test_the_timeout_of_a_lock_holds_without_a_cluster(nobody: list[str]) -> None:
    with Client(nobody) as client:
        for wait in (rallypoint.Lock(client, "l").acquire, rallypoint.Election(client, "e").campaign):
            began = time.monotonic()
            with contextlib.suppress(rallypoint.Unavailable):
                assert not wait(timeout=0.1)
            assert time.monotonic() - began < 8, "the client's timeout is 10 s"


def test_asking_for_a_jobs_state_leaves_the_event_loop_free(nobody: list[str]) -> None:
    async def main() -> None:
        with pytest.warns(DeprecationWarning, match="get_state"), pytest.raises(rallypoint.RallypointError):
            print(aio.Job(aio.Client(nobody, timeout=0.01), "j").state)
        task = asyncio.ensure_future(aio.Job(aio.Client(nobody), "j").get_state())
        assert not (await asyncio.wait([task], timeout=0.05))[0]

    asyncio.run(main())


def test_clients_and_jobs_can_be_pickled(shared: Client, prefix: str) -> None:
    job, asynchronous = rallypoint.Job(shared, "pickled", rank=3), aio.Client(shared.endpoints)
    job.submit()
    watch = asynchronous.watch(prefix)
    client, job, asynchronous = pickle.loads(pickle.dumps((shared, job, asynchronous)))
    assert (job.state, job.rank, job.params.items()) == ("QUEUED", 3, {})
    client.close()
    asyncio.run(asynchronous.put(prefix, "v"))
    assert shared.get(prefix) == b"v"
    asyncio.run(watch.close())


def test_endpoints_may_be_sockets_and_may_not_contain_a_password() -> None:
    sockets = ["unix:///run/a@b.sock", "unixs://member.sock"]
    assert Client(sockets).endpoints == sockets
    with pytest.raises(rallypoint.InvalidArgument, match="credentials") as refused:
        Client("http://alice:secret@127.0.0.1:1")
    assert "secret" not in str(refused.value)
