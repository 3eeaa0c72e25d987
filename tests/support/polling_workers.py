"""Workers of one machine that look for a key again and again, as NCCL's monitors do, each on a connection of its own:

    python3 polling_workers.py CONNECTIONS PORT...

Says "ready" when each has had an answer, and goes on until it is killed.
"""

import selectors
import socket
import sys

from tcpstore import CHECK, VALIDATE, keys

QUESTION = bytes([CHECK]) + keys(["never"])


def main(count: int, ports: list[int]) -> None:
    selector = selectors.DefaultSelector()
    for i in range(count):
        connection = socket.create_connection(("127.0.0.1", ports[i % len(ports)]), timeout=20)
        connection.sendall(VALIDATE + QUESTION)
        selector.register(connection, selectors.EVENT_READ)
    unheard = {key.fd for key in selector.get_map().values()}
    while selector.get_map():
        for key, _ in selector.select():
            connection = key.fileobj
            assert isinstance(connection, socket.socket)
            try:
                ended = not connection.recv(1)
                if not ended:
                    connection.sendall(QUESTION)
            except OSError:
                ended = True
            if ended:  # its attempt is over; a real one would now be killed by its agent
                selector.unregister(connection)
            if unheard:
                unheard.discard(key.fd)
                if not unheard:
                    print("ready", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]), [int(port) for port in sys.argv[2:]])
