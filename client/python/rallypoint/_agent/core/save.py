"""The agent's part in planned saves and moves. rendezvous/run/run_saves.cc has the protocol.

docs/reference/save-rules.md has the rules for users.

IDLE --> HOLDING --> AGREEING --> STARTING --> SAVING --> CONFIRMING --> RESUMING --> IDLE
         the workers    Agree     they reach   they save    Confirm          |
         make no call             the call                     |             +--> the round ends if one has exited
                                                               +--> DOUBTING --> IDLE if the round ends, as for a move
"""

from __future__ import annotations

import dataclasses
import enum
import math

from ..._reports import is_outage
from ..._visible import visible
from ...errors import RallypointError
from . import effects, events
from .fence import Fence
from .messages import AgreeRequest, AgreeResponse, ConfirmRequest, ConfirmResponse, MoveRequest
from .outage import Outage
from .roll_call import Mark
from .seat import Seat
from .turn import Turn
from .values import UNIMPLEMENTED, Round

_HOLD_SECONDS = 9.0  # The cluster waits for 10 s. An earlier refusal names the rank.
_TURN_SECONDS = 5.0  # The answer about the last save may come later than the news of the next one.
_CALL_SECONDS = 60.0
_OUTAGE_CALL_SECONDS = 2.0


class Stage(enum.Enum):
    IDLE = enum.auto()
    HOLDING = enum.auto()
    AGREEING = enum.auto()
    STARTING = enum.auto()
    SAVING = enum.auto()
    CONFIRMING = enum.auto()
    DOUBTING = enum.auto()  # Confirm has failed, as it does when the round ends.
    RESUMING = enum.auto()


@dataclasses.dataclass(frozen=True)
class Around:
    """What a save needs of the other parts."""

    turn: Turn
    seat: Seat
    fence: Fence
    outage: Outage
    has_notice: bool  # This agent or another one of the round was told to stop.
    has_left: bool


@dataclasses.dataclass(frozen=True)
class _Question:
    """A call that is repeated until there is an answer."""

    call: effects.Call
    seconds: float  # It holds only if no fence stops the workers during an outage.
    asked_at: float
    error: RallypointError | None = None  # set between two tries

    def is_final(self, error: RallypointError, around: Around) -> bool:
        settings, now = around.turn.settings, around.turn.now
        if not is_outage(error) or error.code == UNIMPLEMENTED:
            return True
        if not settings.is_fenced:
            return now >= self.asked_at + self.seconds
        return around.fence.has_lease(now) and around.outage.seconds(now) > max(self.seconds, settings.join_seconds)

    def repeated(self, turn: Turn) -> _Question:
        return dataclasses.replace(self, call=turn.do(dataclasses.replace(self.call)), error=None)


@dataclasses.dataclass
class Save:
    """The saves of the workers that have started last."""

    round: Round = dataclasses.field(default_factory=Round)
    is_open: bool = False  # The workers can take part.
    stage: Stage = Stage.IDLE
    number: int = 0
    known: tuple[int, ...] = ()  # the numbers of the newest saves
    queue: tuple[tuple[int, float], ...] = ()  # the numbers of those that wait for their turn, and until when
    deadline: float = 0.0  # of the workers' part, or of DOUBTING
    task: effects.Task | None = None
    question: _Question | None = None
    late_answers: tuple[_Question, ...] = ()  # A cluster that returns begins no other save while it waits for them.
    first_call: int = 0  # Each arrival at this roll call is later than the confirmation.
    has_failed: bool = False  # on this node
    ends_after_save: bool = False

    @property
    def marks(self) -> Mark:
        is_saving = self.stage in (Stage.HOLDING, Stage.AGREEING, Stage.STARTING, Stage.SAVING)
        return (Mark.SAVING if is_saving else Mark.NONE) | (Mark.SAVE_FAILED if self.has_failed else Mark.NONE)

    @property
    def under_way(self) -> set[int]:
        """The numbers of the saves that have begun, and may still be completed."""
        present = set() if self.stage in (Stage.IDLE, Stage.RESUMING) else {self.number}
        return present | {number for number, _ in self.queue}

    @property
    def is_agreed(self) -> bool:
        return self.stage in (Stage.STARTING, Stage.SAVING, Stage.CONFIRMING, Stage.DOUBTING)

    def take(self, event: events.Event, around: Around) -> None:
        if isinstance(event, events.WorkersStarting):
            vars(self).update(vars(Save(around.seat.round, has_failed=self.has_failed)))
        elif isinstance(event, events.SavesOpened):
            self.is_open = True
        elif isinstance(event, events.WorkersStopped):
            self.is_open = False
        elif isinstance(event, events.LeaveAfterSave):
            self.ends_after_save = True
        elif isinstance(event, events.SaveBegins):
            self._enqueue(event.number, around)
        elif isinstance(event, events.News) and event.what == "save":
            self._enqueue(event.count, around)
        elif isinstance(event, events.Done):
            self._take_result(event, around)
        elif isinstance(event, events.Tick):
            self._repeat_questions(around)
        self._advance(around)

    # ---- turns ----

    def _enqueue(self, number: int, around: Around) -> None:
        if not self.is_open or self.round.serial != around.seat.serial:
            answer = around.seat.join_answer
            round_ = int(answer.seat["round"]["number"]) if answer and answer.seat else around.seat.round.number
            _refuse(round_, number, "no worker has called job.should_save()", around.turn)
        elif number not in self.known:
            self.known = (*(known for known in self.known if known >= number - 2), number)
            self.queue = (*self.queue, (number, around.turn.now + _TURN_SECONDS))

    def _advance(self, around: Around) -> None:
        turn = around.turn
        if self.stage == Stage.DOUBTING and around.seat.is_over(self.round):
            self._enter(Stage.IDLE)
        elif self.stage == Stage.DOUBTING and turn.now >= self.deadline:
            assert self.question is not None
            _warn(str(self.question.error), turn)
            self._resume(turn)
        while self.queue and (self.stage == Stage.IDLE or turn.now >= self.queue[0][1]):
            number, self.queue = self.queue[0][0], self.queue[1:]
            if self.stage == Stage.IDLE:
                self.number, self.has_failed = number, False
                self._enter(Stage.HOLDING, turn.do(effects.HoldWorkers(number, _HOLD_SECONDS)))
            else:
                _refuse(self.round.number, number, "an earlier save has not ended", turn)

    def _enter(self, stage: Stage, task: effects.Task | None = None, question: _Question | None = None) -> None:
        self.stage, self.task, self.question = stage, task, question

    def _resume(self, turn: Turn) -> None:
        self._enter(Stage.RESUMING, turn.do(effects.ResumeWorkers(unless_exited=turn.settings.reruns)))

    # ---- the workers' part ----

    def _take_result(self, done: events.Done, around: Around) -> None:
        turn = around.turn
        self.late_answers = tuple(self._after_try(question, done, around) for question in self.late_answers)
        self.late_answers = tuple(one for one in self.late_answers if one.error or one.call is not done.task)
        if self.question is not None and done.task is self.question.call:
            self.question = self._after_try(self.question, done, around)
            if self.question.error is None:
                self._take_answer(done, around)
        elif done.task is not self.task:
            return
        elif self.stage == Stage.HOLDING:
            self._offer(done.result or effects.Offer(refusal=str(done.error)), around)
        elif isinstance(done.task, effects.AwaitSaving) and done.result and self.round.rank == 0:
            move = MoveRequest(job=turn.settings.run, to="JOB_CHECKPOINTING", cause="all workers save at one step")
            move["for_ms"] = _save_ms(turn)
            self.task = turn.do(effects.Call("Jobs/Move", move, needs_key=True))  # The script may have been faster.
        elif self.stage == Stage.STARTING:
            self._enter(Stage.SAVING, turn.do(effects.AwaitSaved(self.deadline)))
        elif self.stage == Stage.SAVING:
            self._take_saved(done.result or effects.Saved(), around)
        else:
            self._enter(Stage.IDLE)
            if done.result and turn.settings.reruns:
                turn.post(events.EndRound(self.round, "workers exited after a save"))

    def _offer(self, offer: effects.Offer, around: Around) -> None:
        turn = around.turn
        if offer.refusal:
            turn.do(effects.ReleaseWorkers(0))
            _refuse(self.round.number, self.number, offer.refusal, turn)
            self._enter(Stage.IDLE)
            return
        request = _agree_request(self.round.number, self.number, turn)
        request["calls"], request["save_ms"] = offer.calls, _save_ms(turn)
        self._enter(Stage.AGREEING, question=_ask("Rendezvous/Agree", request, _CALL_SECONDS, around))

    def _take_saved(self, saved: effects.Saved, around: Around) -> None:
        turn, settings = around.turn, around.turn.settings
        self.has_failed = not saved.have_all or bool(saved.failure)
        if saved.failure:
            _warn(saved.failure, turn)
            if around.fence.roll_call:
                refusal = _agree_request(self.round.number, self.number, turn)
                refusal["refusal"] = saved.failure
                self.late_answers += (_ask("Rendezvous/Agree", refusal, math.inf, around),)
            else:
                _refuse(self.round.number, self.number, saved.failure, turn)
        elif not saved.have_all and turn.now >= self.deadline:
            _warn(f"the workers of this node have not saved within {settings.save_seconds:g} s (save_timeout)", turn)
        if not saved.have_all or (saved.has_exit and not settings.reruns):
            self._resume(turn)
            return
        if saved.is_unconfirmed:
            turn.log("the save of this node is not confirmed, because its script has not called job.saved() after it")
        request = ConfirmRequest(run=settings.run, node=settings.name, round=self.round.number, save=self.number)
        request["has_exit"], request["is_assumed"] = saved.has_exit, saved.is_unconfirmed
        request["has_quiet_thread"] = saved.has_busy_writers
        self.first_call = around.fence.last_call.number + 3
        self._enter(Stage.CONFIRMING, question=_ask("Rendezvous/Confirm", request, settings.save_seconds, around))

    # ---- the cluster's part ----

    def _after_try(self, question: _Question, done: events.Done, around: Around) -> _Question:
        """The result has an error if the question must be repeated."""
        error = done.error if done.task is question.call else None
        if error is None or question.is_final(error, around) or around.seat.is_over(self.round):
            return question
        return dataclasses.replace(question, error=error)

    def _repeat_questions(self, around: Around) -> None:
        turn, question, is_over = around.turn, self.question, around.seat.is_over(self.round)
        late = () if is_over or around.has_left else self.late_answers
        self.late_answers = tuple(one.repeated(turn) if one.error else one for one in late)
        if question is None or question.error is None or self.stage == Stage.DOUBTING:
            return
        call = around.fence.last_call
        if is_over:
            self._take_answer(events.Done(question.call, error=question.error), around)
        elif self.stage == Stage.CONFIRMING and call.number >= self.first_call and Mark.SAVING not in call.marks:
            self.late_answers += (dataclasses.replace(question, seconds=math.inf).repeated(turn),)
            if Mark.SAVE_FAILED in call.marks:
                _warn("it has failed on a node, whose log has the cause", turn)
            if Mark.SAVE_FAILED in call.marks or not around.has_notice:
                self._resume(turn)
            else:
                self._enter(Stage.IDLE)
        else:
            self.question = question.repeated(turn)

    def _take_answer(self, done: events.Done, around: Around) -> None:
        assert self.question is not None
        turn = around.turn
        if self.stage == Stage.AGREEING:
            self._take_agreement(done, turn)
        elif done.error is not None:
            self.deadline = turn.now + _TURN_SECONDS
            self._enter(Stage.DOUBTING, question=dataclasses.replace(self.question, error=done.error))
        else:
            answer: ConfirmResponse = done.result
            if answer["failure"]:
                _warn(answer["failure"], turn)
            if next_save := answer.get("next_save"):  # A move does not rely on a save whose writers were busy.
                self._enqueue(next_save, around)
            if answer["failure"] or next_save or not self.ends_after_save:
                self._resume(turn)
            else:
                self._enter(Stage.IDLE)

    def _take_agreement(self, done: events.Done, turn: Turn) -> None:
        self._enter(Stage.IDLE)
        if done.error is not None:  # Other nodes may have got an answer, so the workers must not go on.
            turn.post(events.EndRound(self.round, f"the outcome of a planned save is not known: {done.error}"))
            turn.do(effects.CutOffWorkers())
            return
        answer: AgreeResponse = done.result
        turn.do(effects.ReleaseWorkers(call := int(answer["call"]), is_move=not answer.get("workers_go_on")))
        if not call:
            _warn(answer["failure"] or "a newer one has begun", turn)
            return
        turn.log(f"all workers save at call {call} of should_save(); this node waits for their job.saved()")
        self.deadline = turn.now + turn.settings.save_seconds
        self._enter(Stage.STARTING, turn.do(effects.AwaitSaving(self.deadline)))


def _save_ms(turn: Turn) -> int:
    return max(1, int(1000 * turn.settings.save_seconds))


def _warn(failure: str, turn: Turn) -> None:
    turn.log(f"a save was called off: {visible(failure)}")


def _agree_request(round_number: int, number: int, turn: Turn) -> AgreeRequest:
    return AgreeRequest(run=turn.settings.run, node=turn.settings.name, round=round_number, save=number)


def _refuse(round_number: int, number: int, reason: str, turn: Turn) -> None:
    """It is sent once, because the cluster also calls a save off that gets no answer."""
    turn.do(effects.Call("Rendezvous/Agree", {**_agree_request(round_number, number, turn), "refusal": reason}))


def _ask(method: str, request: AgreeRequest | ConfirmRequest, seconds: float, around: Around) -> _Question:
    timeout = _OUTAGE_CALL_SECONDS if around.fence.roll_call else _CALL_SECONDS
    return _Question(around.turn.do(effects.Call(method, request, timeout)), seconds, around.turn.now)
