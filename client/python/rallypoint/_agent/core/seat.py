"""This node's seat in the newest round, from the news of the session."""

from __future__ import annotations

import dataclasses

from .events import EndRound, Event, JoinSent, News, RankDisputed, Seated
from .values import Round

_DEFAULT_CAUSES = {"closed": "the run was closed"}


@dataclasses.dataclass
class Seat:
    round: Round = dataclasses.field(default_factory=Round)  # the newest one in which this node has taken a seat
    serial: int = 0  # of the newest seat, which `round` gets a moment later
    join_answer: News | None = None
    is_waiting: bool = False  # for that answer
    end_cause: str | None = None  # None until the round is over
    newcomers: int = 0  # nodes for which the workers should restart
    has_seat: bool = False  # The next round waits for this node.
    is_closed: bool = False
    dispute: str = ""  # set if this agent must give up its join; one that has a seat goes on

    def is_over(self, round_: Round) -> bool:
        return self.end_cause is not None or round_.serial != self.serial

    def take(self, event: Event) -> None:
        if isinstance(event, News):
            self._take_news(event)
        elif isinstance(event, JoinSent):
            self.join_answer, self.is_waiting = None, True
        elif isinstance(event, Seated):
            self._sit_down(event)
        elif isinstance(event, RankDisputed) and not self.has_seat:
            self.dispute = event.text
        elif isinstance(event, EndRound) and not self.is_over(event.round):
            self.end_cause = event.cause

    def _take_news(self, news: News) -> None:
        if news.what in ("joined", "refused"):
            self.join_answer, self.is_waiting = news, False
        if news.what == "joined":
            self.serial, self.end_cause, self.newcomers, self.is_closed = self.serial + 1, None, 0, False
        elif news.what == "newcomers":
            self.newcomers = 0 if news.is_deferred else news.count
        elif news.what in ("broken", "lost", "closed"):
            self.end_cause = news.text or _DEFAULT_CAUSES.get(news.what, "the other nodes have begun a new round")
            self.has_seat = self.has_seat and news.what != "lost"
            self.is_closed = news.what == "closed"

    def _sit_down(self, event: Seated) -> None:
        assert self.join_answer is not None and self.join_answer.seat is not None
        round_, self.has_seat, self.dispute = self.join_answer.seat["round"], True, ""
        self.round = Round(
            serial=self.serial,
            number=int(round_["number"]),
            attempt=int(round_["attempt"]),
            nodes=round_["nodes"],
            world_size=round_["world_size"],
            rank=self.join_answer.seat["seat"]["group_rank"],
            previous_cause=event.previous_cause,
            follows_worker_failure=event.follows_worker_failure,
        )
