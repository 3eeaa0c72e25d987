"""Writes new keys until its input ends, and then prints each call's outcome as JSON. It runs on the node.

    writer.py URL PREFIX

One thread uses the Python client, which repeats a call at another member. The other uses plain HTTP with a kept
connection and never repeats anything. Both take RALLYPOINT_CACERT, RALLYPOINT_USER and RALLYPOINT_PASSWORD.
"""

import base64
import http.client
import itertools
import json
import os
import select
import ssl
import sys
import threading
import time
import urllib.parse
from collections.abc import Callable

import rallypoint

CALL_SECONDS_MAX = 90
PAUSE_SECONDS = 0.05


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def make_http_put(url: str) -> Callable[[str], int]:
    address = urllib.parse.urlsplit(url).netloc
    connection = http.client.HTTPConnection(address, timeout=CALL_SECONDS_MAX)
    headers = {}
    if url.startswith("https"):
        context = ssl.create_default_context(cafile=os.environ["RALLYPOINT_CACERT"])
        connection = http.client.HTTPSConnection(address, timeout=CALL_SECONDS_MAX, context=context)
        headers["Authorization"] = "Basic " + encode(
            f"{os.environ['RALLYPOINT_USER']}:{os.environ['RALLYPOINT_PASSWORD']}"
        )

    def put(key: str) -> int:
        # Like the usual HTTP libraries, it notices that the server has closed an idle connection.
        if connection.sock is not None and select.select([connection.sock], [], [], 0)[0]:
            connection.close()
        try:
            connection.request("POST", "/v3/kv/put", json.dumps({"key": encode(key), "value": encode(key)}), headers)
            answer = connection.getresponse()
            body = answer.read()
            if answer.status != 200:
                raise OSError(f"{answer.status} {body!r}")
            return int(json.loads(body)["header"]["revision"])
        except (OSError, http.client.HTTPException):
            connection.close()
            raise

    return put


def main(url: str, prefix: str) -> None:
    stop = threading.Event()
    outcomes: dict[str, dict[str, int | str]] = {"client": {}, "http": {}}

    def write(kind: str, put: Callable[[str], int]) -> None:
        for number in itertools.count():
            key = f"{prefix}{kind}/{number}"
            is_last = stop.is_set()
            try:
                outcomes[kind][key] = put(key)
            except (OSError, http.client.HTTPException, rallypoint.RallypointError) as error:
                outcomes[kind][key] = f"{time.strftime('%X')} {error!r}"
            if is_last:
                return
            stop.wait(PAUSE_SECONDS)

    with rallypoint.Client(url, timeout=CALL_SECONDS_MAX) as client:
        puts: dict[str, Callable[[str], int]] = {"client": lambda key: client.put(key, key), "http": make_http_put(url)}
        # The name of a new Service may be unknown for a while.
        for put in puts.values():
            for attempts_left in reversed(range(120)):
                try:
                    put("first")
                    break
                except (OSError, http.client.HTTPException, rallypoint.RallypointError):
                    if attempts_left == 0:
                        raise
                    time.sleep(1)
        threads = [threading.Thread(target=write, args=pair) for pair in puts.items()]
        for thread in threads:
            thread.start()
        print("started", flush=True)
        sys.stdin.read()
        stop.set()
        for thread in threads:
            thread.join()
    print(json.dumps(outcomes))


if __name__ == "__main__":
    main(*sys.argv[1:])
