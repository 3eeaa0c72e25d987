"""A reverse proxy that serves a member below a path, as an ingress does."""

import http.client
import http.server
import mimetypes
import pathlib
import threading
from typing import Any

HOP_HEADERS = {"connection", "content-length", "transfer-encoding"}


class Proxy(http.server.ThreadingHTTPServer):
    """With `files`, the console's own files come from that folder, so that a change of the pages needs no build."""

    request_queue_size = 64

    def __init__(self, member_port: int, path: str = "", files: pathlib.Path | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.member_port, self.path, self.files = member_port, path, files
        self.url = f"http://127.0.0.1:{self.server_port}{path}"
        self.strays: list[str] = []  # requests outside of the path
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    """It speaks HTTP/1.0, so the end of the connection ends each answer, also a stream."""

    server: Proxy

    def forward(self) -> None:
        if not self.path.startswith(self.server.path + "/"):
            self.server.strays.append(self.path)
            return self.send_error(404)
        path = self.path.removeprefix(self.server.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.server.files and path.startswith("/console/"):
            return self.serve_file(self.server.files / (path.rpartition("/")[2] or "index.html"))
        member = http.client.HTTPConnection("127.0.0.1", self.server.member_port, timeout=60)
        try:
            member.request(self.command, path, body, dict(self.headers))
            answer = member.getresponse()
        except (OSError, http.client.HTTPException):
            return self.send_error(502)
        try:
            self.relay(answer)
        except (OSError, http.client.HTTPException):
            pass  # The browser or the member has hung up.
        finally:
            member.close()

    def serve_file(self, file: pathlib.Path) -> None:
        if not file.is_file():
            return self.send_error(404)
        self.send_response_only(200)
        self.send_header("Content-Type", f"{mimetypes.guess_type(file)[0]}; charset=utf-8")
        self.end_headers()
        self.wfile.write(file.read_bytes())

    def relay(self, answer: http.client.HTTPResponse) -> None:
        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in HOP_HEADERS:
                self.send_header(name, value)
        self.end_headers()
        while part := answer.read1():
            self.wfile.write(part)

    do_GET = do_POST = do_PUT = do_DELETE = forward

    def log_message(self, format: str, *arguments: Any) -> None:
        pass
