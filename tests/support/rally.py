"""Calls of rallypoint.v1 as JSON, below /rallypoint/v1."""
import base64

from v3 import post_json

CODES = {"INVALID_ARGUMENT": 3, "DEADLINE_EXCEEDED": 4, "NOT_FOUND": 5, "ALREADY_EXISTS": 6, "RESOURCE_EXHAUSTED": 8,
         "FAILED_PRECONDITION": 9, "ABORTED": 10, "UNAVAILABLE": 14}


class RallyError(Exception):
    def __init__(self, code, message):
        super().__init__(f"{code}: {message}")
        self.code, self.message = code, message


def encode(value):
    return base64.b64encode(value if isinstance(value, bytes) else value.encode()).decode()


def decode(value):
    return base64.b64decode(value)


def call(node, path, body, timeout=20.0, deadline=None):
    """deadline: seconds that the server is told; timeout: those after which this side gives up."""
    headers = {"Content-Type": "application/json"}
    if deadline is not None:
        headers["Grpc-Timeout"] = f"{int(deadline * 1000)}m"
    return post_json(node.client_port, "/rallypoint/v1" + path, body, headers, timeout, RallyError, tls=node.tls)


def store(node, operation, keys=(), values=(), run="job", attempt=0, amount=0, **how):
    return call(node, "/store/call", {"run": run, "attempt": attempt, "operation": f"STORE_{operation}", "amount": amount,
                                      "keys": [encode(key) for key in keys], "values": [encode(value) for value in values]}, **how)
