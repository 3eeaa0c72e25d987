"""Agents of a run, as threads over the JSON gateway: each joins, watches its round, and joins again when that breaks.

They go from member to member when one does not answer, as any client must, and remember what they were told.
"""
import http.client
import json
import random
import threading
import time


class Refused(Exception):
    """The service said no; not a member that is gone."""

    def __init__(self, status, text):
        super().__init__(f"{status}: {text}")
        self.status, self.text = status, text


def call(port, method, timeout=10.0, **body):
    """One request of rallypoint.v1.Rendezvous. OSError, HTTPException = ask another member."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    try:
        send(connection, method, body)
        return receive(connection)
    finally:
        connection.close()


def send(connection, method, body):
    connection.request("POST", "/rallypoint/v1/rendezvous/" + method, body=json.dumps(body))


def receive(connection):
    answer = connection.getresponse()
    text = answer.read()
    if answer.status == 200:
        return json.loads(text)
    if answer.status in (503, 504) and b"closed" not in text and b"waited" not in text:
        raise http.client.HTTPException(text)  # unavailable: another member may do better
    raise Refused(answer.status, text.decode(errors="replace"))


class Agent(threading.Thread):
    def __init__(self, run, name, nodes, config, first=0, incarnation=None):
        super().__init__(daemon=True)
        self.run_id, self.name_, self.nodes, self.config = run, name, nodes, config
        self.at = first                # index of the member that it speaks to
        self.incarnation = incarnation or random.getrandbits(62) | 1
        self.round = None              # the newest JoinResponse
        self.rounds = []               # (round number, attempt, rank, world size) in order
        self.news = []                 # what watching told
        self.refused = None
        self.stopped = False
        self.connection = None
        self.open_call = None          # the method that it has sent and waits for

    # what a test looks at
    def number(self):
        return int(self.rounds[-1][0]) if self.rounds else 0

    def die(self):
        """As a killed process: its connection is reset, and it says nothing."""
        self.stopped = True
        connection = self.connection
        if connection is not None and connection.sock is not None:
            try:
                connection.sock.shutdown(2)
            except OSError:
                pass
        self.join(5)

    def ask(self, method, **body):
        """Tried at one member after the other until it is answered."""
        while not self.stopped:
            node = self.nodes[self.at % len(self.nodes)]
            self.connection = http.client.HTTPConnection("127.0.0.1", node.client_port, timeout=600)
            try:
                send(self.connection, method, {"run": self.run_id, **body})
                if self.stopped:  # die() may have come before there was a socket to reset.
                    break
                self.open_call = method
                return receive(self.connection)
            except (OSError, http.client.HTTPException, ValueError):
                if self.stopped:
                    break
                self.at += 1
                time.sleep(0.05)
            finally:
                self.open_call = None
                self.connection.close()
        raise Refused(0, "stopped")

    def run(self):
        try:
            while not self.stopped:
                self.take_part()
        except Refused as refused:
            if not self.stopped:
                self.refused = refused

    def take_part(self):
        node = {"name": self.name_, "incarnation": str(self.incarnation), "local_world_size": 1, "address": self.name_}
        told = self.ask("join", node=node, config=self.config, after_round=str(self.number()))
        self.round, serial = told, told["serial"]
        seat = told["seat"].get("group_rank", 0)
        self.rounds.append((int(told["round"]["number"]), int(told["round"]["attempt"]), seat, told["round"]["nodes"]))
        while not self.stopped:
            news = self.ask("watch", round=str(self.number()), seen=serial, node=self.name_, incarnation=str(self.incarnation))
            serial = news["serial"]
            self.news.append((time.monotonic(), news))
            if news.get("closed"):
                raise Refused(0, "closed: " + news.get("cause", ""))
            if news.get("broken") or (news.get("newcomers") and not news.get("deferred")):
                return
