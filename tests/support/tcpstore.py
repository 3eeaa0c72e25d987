"""A TCPStore client of torch 2.2 and later, in bytes: what no installed torch sends."""
import os
import socket
import struct

VALIDATE = bytes.fromhex("00cef7853c")
(SET, COMPARE_SET, GET, ADD, CHECK, WAIT, NUM_KEYS, DELETE, APPEND, MULTI_GET, MULTI_SET, CANCEL_WAIT, PING, QUEUE_PUSH,
 QUEUE_POP, QUEUE_LEN, LIST_KEYS, BARRIER) = range(1, 19)


def number(value):
    return struct.pack("<q", value)


def text(value):
    value = value if isinstance(value, bytes) else value.encode()
    return struct.pack("<Q", len(value)) + value


def keys(values):
    return number(len(values)) + b"".join(text(value) for value in values)


class Closed(Exception):
    """The server has ended the connection: the only error that the protocol knows."""


class TcpStoreClient:
    def __init__(self, port, host="127.0.0.1", timeout=20.0, start=VALIDATE, tls=None):
        self.socket = socket.create_connection((host, port), timeout=timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.socket.sendall(start)

    def close(self):
        self.socket.close()

    def send(self, operation, *fields):
        self.socket.sendall(bytes([operation]) + b"".join(fields))

    def read(self, count):
        data = b""
        while len(data) < count:
            part = self.socket.recv(count - len(data))
            if not part:
                raise Closed
            data += part
        return data

    def read_number(self):
        return struct.unpack("<q", self.read(8))[0]

    def read_text(self):
        return self.read(struct.unpack("<Q", self.read(8))[0])

    def silent(self, seconds):
        """Nothing comes for so long."""
        before = self.socket.gettimeout()
        self.socket.settimeout(seconds)
        try:
            return self.socket.recv(1, socket.MSG_PEEK) is None
        except TimeoutError:
            return True
        finally:
            self.socket.settimeout(before)

    def ping(self):
        nonce = os.urandom(4)
        self.send(PING, nonce)
        return self.read(4) == nonce

    def set(self, key, value):
        self.send(SET, text(key), text(value))

    def multi_set(self, pairs):
        self.send(MULTI_SET, number(len(pairs)), *(text(key) + text(value) for key, value in pairs.items()))

    def append(self, key, value):
        self.send(APPEND, text(key), text(value))

    def compare_set(self, key, expected, desired):
        self.send(COMPARE_SET, text(key), text(expected), text(desired))
        return self.read_text()

    def get(self, key):
        self.send(GET, text(key))
        return self.read_text()

    def multi_get(self, names):
        self.send(MULTI_GET, keys(names))
        return [self.read_text() for _ in names]

    def add(self, key, amount):
        self.send(ADD, text(key), number(amount))
        return self.read_number()

    def check(self, *names):
        self.send(CHECK, keys(names))
        return self.read(1) == b"\0"

    def wait(self, *names):
        self.send(WAIT, keys(names))
        return self.read(1) == b"\0"

    def cancel_wait(self):
        self.send(CANCEL_WAIT)
        return self.read(1)

    def num_keys(self):
        self.send(NUM_KEYS)
        return self.read_number()

    def delete(self, key):
        self.send(DELETE, text(key))
        return self.read_number()

    def push(self, queue, item):
        self.send(QUEUE_PUSH, text(queue), text(item))

    def pop(self, queue):
        self.send(QUEUE_POP, text(queue))
        return self.read_text() if self.read_number() > 0 else None

    def queue_length(self, queue):
        self.send(QUEUE_LEN, text(queue))
        return self.read_number()

    def list_keys(self):
        self.send(LIST_KEYS)
        return [self.read_text() for _ in range(self.read_number())]

    def barrier(self, key, size):
        self.send(BARRIER, text(key), number(size))
        return self.read(1) == b"\0"
