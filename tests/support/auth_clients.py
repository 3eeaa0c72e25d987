"""Clients with credentials, which can make any RPC over gRPC or through the gateway, and any HTTP request."""

import functools
import http.client
import json
import re
import ssl
import subprocess
import urllib.parse
from typing import Any

from cluster import REPOSITORY, Answer
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_client import Call, GrpcConnection
from v3 import V3Error, encode

NO_USER = "etcdserver: user name is empty"
BAD_TOKEN = "etcdserver: invalid auth token"
BAD_PASSWORD = "etcdserver: authentication failed, invalid user ID or password"
DENIED = "etcdserver: permission denied"
# Debian 12 has only the older function, and the protobuf of a current PyTorch environment only the newer.
message_class = getattr(message_factory, "GetMessageClass", None) or message_factory.MessageFactory().GetPrototype


@functools.cache
def methods() -> dict[str, Any]:
    """The descriptors of all RPCs in the protos, by names such as "KV/Put"."""
    protos = [path for folder in ("storage/etcd_api", "rendezvous") for path in (REPOSITORY / folder).glob("*.proto")]
    encoded = subprocess.check_output(["protoc", f"-I{REPOSITORY}", "--include_imports", "-o/dev/stdout", *protos])
    pool, found = descriptor_pool.Default(), {}
    for file in descriptor_pb2.FileDescriptorSet.FromString(encoded).file:
        for service in pool.AddSerializedFile(file.SerializeToString()).services_by_name.values():
            found.update({f"{service.name}/{method.name}": method for method in service.methods})
    return found


@functools.cache
def gateway_paths() -> dict[str, str]:
    """The first gateway path of each RPC, from the service tables."""
    paths = {}
    for table, root in (
        ("server/clients/api/v3/services.cc", "/v3"),
        ("rendezvous/methods.h", "/rallypoint/v1"),
        ("rendezvous/cluster_methods.h", "/rallypoint/v1"),
    ):
        source = (REPOSITORY / table).read_text()
        paths.update({name: root + path for name, path in re.findall(r'\.(\w+/\w+)"[^"]*"(/[a-z/-]+)"', source)})
    return paths


def basic(user: str, password: str) -> str:
    return "Basic " + encode(f"{user}:{password}")


class Grpc:
    def __init__(self, port: int, credentials: str = "", tls: ssl.SSLContext | None = None) -> None:
        self.credentials = credentials
        self.timeout = ""  # the value of grpc-timeout
        self.connection = GrpcConnection(port, tls=tls)

    def start(self, name: str, body: Any = None) -> Call:
        method = methods()[name]
        message = json_format.ParseDict(body or {}, message_class(method.input_type)()).SerializeToString()
        metadata = [field for field in (("token", self.credentials), ("grpc-timeout", self.timeout)) if field[1]]
        path = f"/{method.containing_service.full_name}/{method.name}"
        return self.connection.start(path, message, metadata=metadata)

    def receive(self, name: str, call: Call) -> Any:
        """Returns the next message, or raises V3Error."""
        while not call.messages and call.status is None:
            self.connection.pump()
        if not call.messages:
            raise V3Error(call.status, urllib.parse.unquote(call.text))
        message = message_class(methods()[name].output_type).FromString(call.messages.pop(0))
        return json_format.MessageToDict(message, preserving_proto_field_name=True)

    def call(self, name: str, body: Any = None) -> Any:
        """Of a stream it returns the first message."""
        call = self.start(name, body)
        answer = self.receive(name, call)
        if call.status is None:
            self.connection.http2.reset_stream(call.stream)
        return answer


class Http:
    def __init__(
        self, port: int, credentials: str = "", tls: ssl.SSLContext | None = None, source: str = "127.0.0.1"
    ) -> None:
        self.credentials = credentials
        self.timeout = ""  # the value of grpc-timeout
        connect = functools.partial(http.client.HTTPSConnection, context=tls) if tls else http.client.HTTPConnection
        self.connection = connect("127.0.0.1", port, timeout=20, source_address=(source, 0))

    def start(self, method: str, path: str, body: Any = None, **headers: str) -> http.client.HTTPResponse:
        if self.credentials:
            headers["Authorization"] = self.credentials
        if self.timeout:
            headers["Grpc-Timeout"] = self.timeout
        self.connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
        return self.connection.getresponse()

    def request(self, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        """Of a stream it reads the first line, and of a v2 watch only the head."""
        response = self.start(method, path, body, **headers)
        if not response.chunked:
            return Answer(response.status, response.headers, response.read())
        line = b"" if path.startswith("/v2/") else response.readline()
        self.connection.close()
        return Answer(response.status, response.headers, line)

    def call(self, name: str, body: Any = None) -> Any:
        answer = self.request("POST", gateway_paths()[name], body or {})
        if answer.status != 200:
            raise V3Error(answer.json["code"], answer.json["message"])
        return answer.json.get("result", answer.json)

    def log_in(self, user: str, password: str | None = None) -> str:
        password = f"{user}-password" if password is None else password
        return str(self.call("Auth/Authenticate", {"name": user, "password": password})["token"])

    def add_user(self, user: str, *grants: tuple[str, str, str]) -> None:
        """The password is USER-password. Each grant (access, key, range end) is in a role named USER-INDEX."""
        self.call("Auth/UserAdd", {"name": user, "password": f"{user}-password"})
        for index, (access, key, end) in enumerate(grants):
            role = f"{user}-{index}"
            permission = {"permType": access, "key": encode(key), "range_end": encode(end)}
            self.call("Auth/RoleAdd", {"name": role})
            self.call("Auth/RoleGrantPermission", {"name": role, "perm": permission})
            self.call("Auth/UserGrantRole", {"user": user, "role": role})

    def enable_auth(self) -> "Http":
        """Afterwards this client is root."""
        self.add_user("root")
        self.call("Auth/UserGrantRole", {"user": "root", "role": "root"})
        self.call("Auth/AuthEnable")
        self.credentials = basic("root", "root-password")
        return self


def error_of(client: Grpc | Http, name: str, body: Any = None) -> str:
    """The text of the call's error, or of the reason that cancels a watch. Empty if there is none."""
    try:
        return str(client.call(name, body).get("cancel_reason", "")).rpartition("desc = ")[2]
    except V3Error as error:
        return str(error.message)
