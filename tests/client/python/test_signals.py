"""Signals that come while the main thread waits in the library: Ctrl-C ends a wait, and a handler that returns does not."""
import pathlib
import signal
import subprocess
import sys
import textwrap
import time

import pytest
import rallypoint

PACKAGE = str(pathlib.Path(rallypoint.__file__).parents[1])
WAITS = {
    "a job's end": "rallypoint.Server(client, run_id='signals').start().join()",
    "an event": "[event for event in client.watch('nothing')]",
    "an event, with a limit": "client.watch('nothing').next(60)",
    "a lock": "rallypoint.Lock(client, 'held').acquire()",
    "a newer value": "rallypoint.Params(client, 'signals').wait_newer('nothing', 0, timeout=60)",
}


def script(wait, before=""):
    return textwrap.dedent("""
        import signal, sys
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a background shell has its children ignore it
        sys.path.insert(0, sys.argv[1])
        import rallypoint
        client = rallypoint.Client(sys.argv[2])
        rallypoint.Job(client, "signals").submit()
        BEFORE
        try:
            print("waits", flush=True)
            WAIT
        except KeyboardInterrupt:
            print("interrupted", client.put("after", "1") > 0, flush=True)
    """).replace("BEFORE", before).replace("WAIT", wait)


@pytest.fixture
def waiting(endpoints):
    started = []

    def start(*arguments):
        process = subprocess.Popen([sys.executable, "-c", script(*arguments), PACKAGE, endpoints], stdout=subprocess.PIPE, text=True)
        started.append(process)
        assert process.stdout.readline() == "waits\n"
        time.sleep(0.5)  # it is in the wait; were it not yet, the signal would only come too early
        return process

    yield start
    for process in started:
        process.kill()
        process.wait()


def test_ctrl_c_ends_every_wait_and_the_client_goes_on(waiting, client):
    with rallypoint.Lock(client, "held"):
        for what, wait in WAITS.items():
            process = waiting(wait)
            process.send_signal(signal.SIGINT)
            said, _ = process.communicate(timeout=10)
            assert said == "interrupted True\n" and process.returncode == 0, what


def test_a_wait_goes_on_after_a_handler_that_returns(waiting, client):
    process = waiting("print('event', client.watch('signalled').next(60).value, flush=True)",
                      "signal.signal(signal.SIGUSR1, lambda *_: print('handled', flush=True))")
    process.send_signal(signal.SIGUSR1)
    assert process.stdout.readline() == "handled\n"
    client.put("signalled", "v")
    said, _ = process.communicate(timeout=10)
    assert said == "event b'v'\n" and process.returncode == 0
