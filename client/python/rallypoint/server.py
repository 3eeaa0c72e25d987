"""Server: a job's view of the service, with a node of its own or attached to a cluster.

    with Server(run_id="my-job") as server:                 # an embedded node on a free port
        print(server.get_endpoint())
    Server(run_id="my-job", endpoints=["a:2379", "b:2379"]).start().join()      # attached: waits until the job has ended
    Server(Client(host="localhost", port=2379), run_id="my-job")                # likewise

It has the methods of torch's EtcdServer, too, so it can take its place in programs and tests. Our EtcdServer is a Server with other defaults.
"""
import logging
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from typing import Any, Dict, Iterable, Optional

from . import _native
from ._job_follower import JobFollower
from .client import Client, EtcdClientCredentials
from .errors import DeadlineExceeded, NotFound, RallypointError, Unavailable
from .jobs import Job, JobInfo
from .security import LOGIN_SETTINGS, TLS_SETTINGS, Tls, variable_of


def find_free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def _environment(flags: Iterable[str]) -> Dict[str, str]:
    of_clients = {"RALLYPOINT_BINARY", "RALLYPOINT_C_LIBRARY", *map(variable_of, TLS_SETTINGS + LOGIN_SETTINGS)}
    # The server refuses a variable that contradicts one of its flags.
    replaced = {prefix + flag[2:].upper().replace("-", "_") for flag in flags for prefix in ("RALLYPOINT_", "ETCD_")}
    ours = {name: value for name, value in os.environ.items() if name not in of_clients | replaced}
    # The kernel ends the node with the thread that started it, so only the main one may ask for that.
    if threading.current_thread() is threading.main_thread():
        ours["RALLYPOINT_EXIT_WITH_PARENT"] = "1"
    return ours


def _client_like(client: Client, credentials: Optional[EtcdClientCredentials] = None, tls: Optional[Tls] = None) -> Client:
    """Returns a new client of the same cluster. What is not given is as in `client`."""
    security = client._native.security
    return Client(client.endpoints, tls=tls or security.tls, credentials=credentials or security.credentials,
                  token=None if credentials else security.token, timeout=client.timeout, use_environment=False)


class Server:
    """client or endpoints: attach; neither: start a node, whose data are in `data_dir` (or a temporary folder, gone with it).

    run_id: the job that join() waits for, whose end before start() does not count. metrics_port: the embedded node serves /metrics and /health there, too; attached, this
    process serves the job's state there as JSON, and at /metrics in Prometheus' format to clients that accept text/plain, as Prometheus does.
    metrics_host: the address of that port. log_file: gets the job's events, and the embedded node's log. credentials, tls: replace those of `client`.
    """

    _JOINS_UNTIL_STOPPED = False
    _PREFERS_JSON = True

    def __init__(self, client: Optional[Client] = None, run_id: Optional[str] = None, *, endpoints: _native.Endpoints = None,
                 credentials: Optional[EtcdClientCredentials] = None,
                 metrics_port: Optional[int] = None, log_file: Optional[str] = None, data_dir: Optional[str] = None, host: str = "localhost",
                 port: Optional[int] = None, tls: Optional[Tls] = None, metrics_host: str = "127.0.0.1") -> None:
        self.run_id, self.host = run_id, host
        if client is not None and (credentials is not None or tls is not None):
            client = _client_like(client, credentials, tls)
        self._client = client or (Client(endpoints, credentials=credentials, tls=tls) if endpoints else None)
        self._embedded = self._client is None
        self._metrics_port, self._log_file, self._data_dir, self._port = metrics_port, log_file, data_dir, port
        self._process: Optional[subprocess.Popen[bytes]] = None
        self._own_dir: Optional[str] = None
        self._pages: Any = None
        self._pid = os.getpid()  # of the process that called start()
        self._stopped = threading.Event()
        self._metrics_host = metrics_host
        self._follower: Optional[JobFollower] = None
        # A logger of its own keeps the lines of another server out of this one's file.
        self._log = logging.Logger(f"rallypoint.server.{run_id or 'node'}", logging.INFO if log_file else logging.NOTSET)
        self._log.parent = logging.getLogger(self._log.name)
        if log_file:
            handler = logging.FileHandler(log_file, encoding="utf-8")  # After stop(), the next line opens the file again.
            handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
            self._log.addHandler(handler)

    # ---- life ----

    def start(self, timeout: float = 60.0, num_retries: int = 3, stderr: Any = None) -> "Server":
        """Returns when it answers. Unavailable: it did not within `timeout` seconds; the message has the node's last words."""
        if self._process is None:
            self._pid = os.getpid()
        if self._embedded and self._process is None:
            self._start_node(timeout, num_retries, stderr)
        self.client.members()
        if self.run_id:
            try:
                info = self.job.show()
            except NotFound:
                info = self.job.submit()
            self._log.info("job %s is %s", self.run_id, info.state)
        if self._metrics_port is not None and not self._embedded and self._pages is None:
            from ._job_pages import JobPages  # Few programs need http.server, whose import is slow.
            self._pages = JobPages(self._metrics_host, self._metrics_port, self.job if self.run_id else None, self._PREFERS_JSON)
        if self.run_id and (self._follower is None or self._stopped.is_set()):
            self._follow(info)
        self._stopped.clear()
        return self

    def _follow(self, info: JobInfo) -> None:
        self._follower = JobFollower(_client_like(self.client), info, self._log)
        if self._log_file:
            self._follower.log_in_background()

    def _start_node(self, timeout: float, num_retries: int, stderr: Any) -> None:
        for attempt in range(num_retries):
            try:
                return self._start_once(timeout, stderr)
            except Unavailable:
                self.stop()
                if attempt + 1 == num_retries:
                    raise

    def _start_once(self, timeout: float, stderr: Any) -> None:
        port, peer = self._port or find_free_port(), find_free_port()
        folder = self._data_dir
        if folder is None:
            folder = self._own_dir = tempfile.mkdtemp(prefix="rallypoint-")
        arguments = [_native.binary_path(), "--data-dir", os.path.join(folder, "data") if self._own_dir else folder,
                     "--listen-client-urls", f"http://localhost:{port}", "--advertise-client-urls", f"http://localhost:{port}",
                     "--listen-peer-urls", f"http://localhost:{peer}", "--initial-advertise-peer-urls", f"http://localhost:{peer}",
                     "--initial-cluster", f"default=http://localhost:{peer}"]
        if self._metrics_port is not None:
            arguments += ["--listen-metrics-urls", f"http://[{self._metrics_host}]:{self._metrics_port}" if ":" in self._metrics_host
                          else f"http://{self._metrics_host}:{self._metrics_port}"]
        log = open(self._log_file or os.path.join(folder, "log"), "ab")
        try:
            self._process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=stderr or log,
                                             env=_environment(arguments[1::2]), start_new_session=True)
        finally:
            log.close()
        self._client = Client(host="127.0.0.1", port=port, timeout=min(timeout, 10.0), use_environment=False)
        until = time.monotonic() + timeout
        while True:
            try:
                self._client.status()
                return
            except RallypointError as error:
                if self._process.poll() is not None or time.monotonic() > until:
                    with open(self._log_file or os.path.join(folder, "log"), errors="replace") as said:
                        last = " ".join(said.read().splitlines()[-3:])
                    raise Unavailable(f"the node did not start ({error}); it said: {last}") from None

    def join(self, timeout: Optional[float] = None, *, until_stopped: Optional[bool] = None) -> JobInfo:
        """Blocks until the job has ended; its last state, with the one root cause. An end before start() does not count, for the same id may
        be launched again: of that one Job.wait() tells. It also returns after stop(), and when the embedded node has ended.

        until_stopped: it also returns when all agents of the job are gone, as after Ctrl-C. The state then has `no_agents`.
        Otherwise it waits for the job to be launched again. The default is True for EtcdServer and False for Server.
        """
        process = self._process
        if self.run_id:
            if self._follower is None:
                if self._stopped.is_set():
                    return JobInfo(state="")
                self._follow(JobInfo(id=self.run_id, state="QUEUED", events=0, round=0, no_agents=False, created_wall_us=0))
            assert self._follower is not None
            until_stopped = self._JOINS_UNTIL_STOPPED if until_stopped is None else until_stopped
            return self._follower.wait(timeout, until_stopped, lambda: process is None or process.poll() is None)
        until = None if timeout is None else time.monotonic() + timeout
        while not self._stopped.wait(0.2) and (process is None or process.poll() is None):
            if until is not None and time.monotonic() > until:
                raise DeadlineExceeded("the server goes on")
        return JobInfo(state="")

    def stop(self) -> None:
        """Ends the embedded node, and what it kept in a temporary folder. The cluster that it was attached to goes on."""
        self._stopped.set()
        if self._pid != os.getpid():  # A forked child must not delete the data of its parent's node.
            return
        pages, self._pages = self._pages, None
        if pages is not None:
            pages.close()
        if self._follower is not None:
            self._follower.close()
        for handler in self._log.handlers:
            handler.close()
        process, self._process = self._process, None
        if process is not None:
            if process.poll() is None:
                process.send_signal(signal.SIGTERM)
                try:
                    process.wait(10)
                except subprocess.TimeoutExpired:
                    process.kill()
            process.wait()
        if self._embedded:
            if self._client is not None:
                self._client.close()
            self._client = None
        if self._own_dir:
            shutil.rmtree(self._own_dir, ignore_errors=True)
            self._own_dir = None

    def __enter__(self) -> "Server":
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    # ---- what it offers ----

    @property
    def client(self) -> Client:
        """The server's own client."""
        if self._client is None:
            raise RuntimeError("the server has not been started")
        return self._client

    @property
    def job(self) -> Job:
        """The job with the id `run_id`."""
        if not self.run_id:
            raise RuntimeError("this server has no run_id")
        return Job(self.client, self.run_id)

    # torch's EtcdServer
    def get_host(self) -> str:
        """Returns the host of the first member."""
        return self.client.endpoints[0].rsplit(":", 1)[0] if not self._embedded else self.host

    def get_port(self) -> int:
        """Returns the client port of the first member."""
        return int(self.client.endpoints[0].rsplit(":", 1)[1])

    def get_endpoint(self) -> str:
        """Returns host:port of the first member."""
        return f"{self.get_host()}:{self.get_port()}"

    def get_client(self) -> Client:
        """Returns a new client with the same certificates and user. The caller closes it."""
        return _client_like(self.client)


class EtcdServer(Server):
    """A Server whose join() also returns when the job was stopped, and whose /metrics is in Prometheus' format for every client."""

    _JOINS_UNTIL_STOPPED = True
    _PREFERS_JSON = False
