"""A job whose agents agree on saves. As in ScriptedJob, a test makes each of their calls."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster import Node, wait_for
from rally import RallyError, call
from scripted_job import ScriptedJob


class SavingJob(ScriptedJob):
    """Its agents are on the host that their name begins with: `a_1` is the second one on `a`."""

    def __init__(self, node: Node, name: str, min_nodes: int, max_nodes: int, agrees: bool = True) -> None:
        super().__init__(node, name, min_nodes=min_nodes, max_nodes=max_nodes, last_call_ms=0)
        self.agrees = agrees
        self.pool = ThreadPoolExecutor(16)

    def ask(self, method: str, **request: Any) -> Any:
        return call(self.node, f"/rendezvous/{method}", {"run": self.name, **request}, timeout=60)

    def join(self, agent: str, deadline: float | None = None) -> Any:
        node = {"name": agent, "incarnation": 1, "local_world_size": 1, "address": agent.partition("_")[0]}
        after_round = self.round if agent in self.first_ranks else 0
        return self.ask("join", node=node, config=self.config, after_round=after_round, agrees_on_saves=self.agrees)

    def report_ability(self, *agents: str) -> None:
        for agent in agents:
            self.ask("can-save", node=agent, round=self.round)

    def state_of(self, agent: str) -> str:
        members = self.ask("describe", brief=True, node=agent).get("members", [{}])
        return str(members[0].get("state", ""))

    def stand_by(self, agent: str) -> None:
        """The agent joins, and its call stays open. A seated one thereby says that its workers have ended."""
        self.pool.submit(self.join, agent)
        wait_for(f"{agent} waits", lambda: self.state_of(agent) in ("WAITING", "SPARE"), 30)

    def await_save(self) -> int:
        """Watches as an agent does, and returns the number of the save."""
        news: Any = {}
        while "save" not in news:
            agent = {"node": next(iter(self.first_ranks)), "incarnation": 1}
            news = self.ask("watch", round=self.round, seen=news.get("serial", 0), **agent)
            assert not news.get("broken"), news
        return int(news["save"])

    def agree(self, refusal: str = "", save_ms: int = 60_000) -> int:
        save = self.await_save()
        offer = {"round": self.round, "save": save, "calls": 7, "save_ms": save_ms, "refusal": refusal}
        agents = list(self.first_ranks)[: 1 if refusal else None]
        try:
            answers = list(self.pool.map(lambda agent: self.ask("agree", node=agent, **offer), agents))
            assert {answer.get("call") for answer in answers} == {None if refusal else "8"}
        except RallyError as error:
            assert refusal and "is over" in error.message
        return save

    def confirm(self, save: int, failure: str | None = None, **fields: bool) -> None:
        def confirm_on(agent: str) -> None:
            try:
                answer = self.ask("confirm", node=agent, round=self.round, save=save, **fields)
                assert answer == ({"failure": failure} if failure else {})
            except RallyError as error:
                assert "is over" in error.message  # The job moves.

        list(self.pool.map(confirm_on, self.first_ranks))

    def save(self) -> None:
        self.confirm(self.agree())
