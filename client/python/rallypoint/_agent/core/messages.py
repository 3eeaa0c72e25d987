"""The cluster's messages as JSON. deploy/reference/generate writes this file from the protos, so do not edit it.

A request may leave out any field. An answer leaves out only messages and optional fields that are not set.
An enum that is not set has a name that ends with UNSPECIFIED, which is not listed here.
"""

from __future__ import annotations

from typing import Literal, TypedDict, Union

Int64 = Union[int, str]  # An answer has it as text.


class AgentTraits(TypedDict, total=False):
    host: str
    resumes: bool
    sort_name: str
    runs_with_peers: bool


class AgreeRequest(TypedDict, total=False):
    run: str
    node: str
    round: Int64
    save: int
    calls: Int64
    save_ms: int
    refusal: str


class AgreeResponse(TypedDict, total=False):
    call: Int64
    failure: str
    workers_go_on: bool


class ConfirmRequest(TypedDict, total=False):
    run: str
    node: str
    round: Int64
    save: int
    has_exit: bool
    is_assumed: bool
    has_quiet_thread: bool


class ConfirmResponse(TypedDict, total=False):
    failure: str
    next_save: int


class Decision(TypedDict, total=False):
    node: str
    text: str


class DescribeRequest(TypedDict, total=False):
    run: str
    brief: bool
    node: str
    cause_of_round: Int64


class HoldRequest(TypedDict, total=False):
    run: str
    node: str
    incarnation: Int64
    round: Int64
    for_ms: Int64
    reason: str


JobState = Literal[
    "JOB_QUEUED", "JOB_FORMING", "JOB_RUNNING", "JOB_DEGRADED", "JOB_CHECKPOINTING", "JOB_RESTARTING", "JOB_SUCCEEDED",
    "JOB_FAILED", "JOB_CANCELLED"
]  # fmt: skip


class JoinResponse(TypedDict, total=False):
    round: Round
    seat: Seat
    reason: str
    serial: Int64
    heartbeat_ms: Int64
    reconnect_ms: Int64
    previous: RoundEnd
    differences: str
    long_grace: bool


class Member(TypedDict, total=False):
    run: str
    node: Node
    state: MemberState
    join_order: Int64
    joined_us: Int64
    last_round: Int64
    last_rank: int
    promise_until_us: Int64
    promise_reason: str
    failures_us: list[Int64]
    excluded_until_us: Int64
    unhealthy: bool
    health_reason: str
    health_until_us: Int64
    gone_reason: str
    gone_code: int
    challenger: Node
    challenge_until_us: Int64
    decision: str
    wanted: RunConfig
    survivor: bool
    announce_us: Int64
    facts: NodeFacts
    blames: int
    predecessor: str
    replaced_in_round: Int64
    challenger_facts: NodeFacts
    drained: bool
    is_leaving: bool
    agrees_on_saves: bool
    challenger_agrees_on_saves: bool
    offered_save: int
    confirmed_save: int
    traits: AgentTraits
    challenger_traits: AgentTraits
    hold_until_us: Int64
    hold_reason: str
    released_round: Int64
    return_state: MemberReturn
    applies_until_us: Int64
    saves_in_round: Int64


MemberReturn = Literal[
    "AWAITED", "BACK"
]  # fmt: skip


MemberState = Literal[
    "WAITING", "SEATED", "SPARE", "DONE"
]  # fmt: skip


class MoveRequest(TypedDict, total=False):
    job: str
    to: JobState
    cause: str
    culprit: str
    for_ms: Int64


class Node(TypedDict, total=False):
    name: str
    incarnation: Int64
    address: str
    local_world_size: int
    topology: list[str]
    data: str
    gives_evidence: bool


class NodeFacts(TypedDict, total=False):
    python: str
    torch: str
    nccl: str
    driver: str
    devices: int


class Round(TypedDict, total=False):
    number: Int64
    attempt: Int64
    seats: list[Seat]
    world_size: int
    decisions: list[Decision]
    began_us: Int64
    nodes: int
    rank_zero: Node
    heartbeat_ms: Int64
    reconnect_ms: Int64


class RoundEnd(TypedDict, total=False):
    round: Int64
    kind: RoundEndKind
    cause: str
    culprit: str
    is_final: bool
    hung: bool
    reporter: str
    verdict: Verdict
    replaced: bool


RoundEndKind = Literal[
    "NODE_LOST", "NODE_LEFT", "WORKER_FAILED", "ASKED", "RESIZED"
]  # fmt: skip


class Run(TypedDict, total=False):
    id: str
    job_key: str
    config: RunConfig
    state: RunState
    last_round: Int64
    attempt: Int64
    last_call_us: Int64
    backoff_until_us: Int64
    failures: int
    serial: Int64
    broken: bool
    cause: str
    culprit: str
    closed_by: str
    rank_zero: str
    joins: Int64
    succeeded: bool
    created_wall_us: Int64
    changed_wall_us: Int64
    announced_newcomers: bool
    announced_deferred: bool
    rejoin_until_us: Int64
    cause_doubt: int
    empty_since_us: Int64
    dialect: str
    check_us: Int64
    ended_round: Int64
    ended_kind: RoundEndKind
    ended_cause: str
    ended_culprit: str
    cause_final_us: Int64
    over_budget: bool
    short_call_us: Int64
    resize_until_us: Int64
    refill_us: Int64
    ended_hung: bool
    ended_reporter: str
    ended_verdict: Verdict
    ended_raised_us: Int64
    leaving_node: str
    save: SaveState
    save_cause: str
    save_failure: str
    max_rounds_without_step: int
    compat_0_2: bool
    hold_ended_us: Int64
    interrupted_attempt: Int64
    interrupted_us: Int64
    command_key: str
    may_run_with_peers: bool


class RunConfig(TypedDict, total=False):
    min_nodes: int
    max_nodes: int
    last_call_ms: Int64
    join_timeout_ms: Int64
    heartbeat_ms: Int64
    reconnect_ms: Int64
    restart_budget: int
    backoff_ms: Int64
    backoff_max_ms: Int64
    flap_failures: int
    flap_window_ms: Int64
    cool_down_ms: Int64
    rejoin_ms: Int64
    hang_ms: Int64
    straggler_steps: Int64
    abandon_ms: Int64
    stall_ms: int


class RunResponse(TypedDict, total=False):
    run: Run
    members: list[Member]
    waiting_for: str
    newest: Round
    ended: RoundEnd
    nodes_present: int
    applicants: int


RunState = Literal[
    "FORMING", "RUNNING", "CLOSED"
]  # fmt: skip


class SaveState(TypedDict, total=False):
    number: int
    phase: SaveStatePhase
    deadline_us: Int64
    answers: int
    highest_calls: Int64
    save_ms: Int64
    has_exit: bool
    has_failed_move: bool
    agreed_number: int
    agreed_call: Int64
    saved_number: int
    assumed_number: int
    workers_go_on: bool
    has_quiet_thread: bool


SaveStatePhase = Literal[
    "AGREEING", "SAVING", "SAVED", "CALLED_OFF"
]  # fmt: skip


class Seat(TypedDict, total=False):
    node: Node
    group_rank: int
    first_rank: int


class Verdict(TypedDict, total=False):
    kind: VerdictKind
    rank: int
    node: str
    location: str
    text: str


VerdictKind = Literal[
    "UNKNOWN", "AWAITED", "STOPPED", "SILENT", "MISMATCH", "BEHIND", "FAILED", "ENDED"
]  # fmt: skip


class WatchRequest(TypedDict, total=False):
    run: str
    round: Int64
    seen: Int64
    node: str
    incarnation: Int64
    began_us: Int64
    long_grace: bool
