"""Plain HTTP requests over one HTTP/2 connection, as browsers and proxies send them."""

import dataclasses
import socket
import ssl

import h2.config
import h2.connection
import h2.events


@dataclasses.dataclass
class Http2Answer:
    status: int = 0
    headers: dict[str, str] = dataclasses.field(default_factory=dict)
    body: bytes = b""
    has_ended: bool = False


class Http2Client:
    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.port, self.scheme = port, "https" if tls else "http"
        self.socket = socket.create_connection(("127.0.0.1", port), 30)
        if tls:
            tls.set_alpn_protocols(["http/1.1", "h2"])
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
            assert self.socket.selected_alpn_protocol() == "h2"
        self.http2 = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="utf-8"))
        self.http2.initiate_connection()
        self.answers: dict[int, Http2Answer] = {}

    def start(self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Http2Answer:
        fields = {name.lower(): value for name, value in (headers or {}).items()}
        host = fields.pop("host", f"127.0.0.1:{self.port}")
        stream = self.http2.get_next_available_stream_id()
        answer = self.answers[stream] = Http2Answer()
        head = [(":method", method), (":scheme", self.scheme), (":authority", host), (":path", path)]
        self.http2.send_headers(stream, [*head, *fields.items()], end_stream=not body)
        while body and not answer.has_ended:
            size = min(self.http2.local_flow_control_window(stream), self.http2.max_outbound_frame_size)
            if size == 0:
                self.receive()
                continue
            self.http2.send_data(stream, body[:size], end_stream=size >= len(body))
            body = body[size:]
        self.socket.sendall(self.http2.data_to_send())
        return answer

    def receive(self) -> None:
        self.socket.sendall(self.http2.data_to_send())
        data = self.socket.recv(1 << 18)
        assert data, "the server closed the connection"
        for event in self.http2.receive_data(data):
            answer = self.answers.get(getattr(event, "stream_id", 0), Http2Answer())
            if isinstance(event, h2.events.ResponseReceived):
                answer.headers = dict(event.headers)
                answer.status = int(answer.headers.pop(":status"))
            elif isinstance(event, h2.events.DataReceived):
                answer.body += event.data
                self.http2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, h2.events.StreamEnded | h2.events.StreamReset):
                answer.has_ended = True

    def read_until(self, answer: Http2Answer, text: bytes = b"") -> None:
        """Waits for the head, and for `text` in the body."""
        while not answer.status or text not in answer.body:
            assert not answer.has_ended, answer
            self.receive()

    def finish(self, answer: Http2Answer) -> Http2Answer:
        while not answer.has_ended:
            self.receive()
        return answer

    def ask(self, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Http2Answer:
        return self.finish(self.start(method, path, body, headers))
