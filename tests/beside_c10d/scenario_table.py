"""The scenarios: each fault at each moment of a job with two workers. Rank 0 saves, and rank 1 is the victim.

Faults:

    raises, killed  The victim raises an exception, or gets SIGKILL.
    hangs           It stands still until a watchdog aborts it, as that of NCCL does.
    times_out       It waits for rank 0 in a collective until that raises. The verdict blames rank 0.
    spins           It uses the CPU for ever, so rank 0's collective raises. The verdict blames the victim.
    dies            Its agent and it get SIGKILL.
    preempted       Its agent gets SIGTERM.
    suspended       All processes of the job are stopped for longer than the heartbeat timeout, and then continued.
    cancelled       All agents get SIGTERM.
    cut_off         The network of the victim's node drops all packets for 10 s. It needs the variant `static`.
    none            Nothing happens.

Each moment is a function of scenario_worker.py. Variants change a job of two nodes with --max_restarts=0:

    restarts        --max_restarts is 3.
    elastic         The job may go on with one node.
    one_node        Both workers have the same agent.
    replaced        A new node comes after the fault.
    hang_timeout    The plug-in ends a hang, and there is no watchdog.
    survives_term   Rank 0 has a handler for SIGTERM that does not end it, as in many frameworks.
    no_error        The victim's connections stay open, so rank 0 stays in its collective, as with NCCL.
    static          The command has --master_addr and --node_rank, and runs with and without PET_RDZV_BACKEND.
    node_0          The victim's node has --node_rank=0, so the two workers swap their ranks.
    long            The network is cut for longer than the default heartbeat timeout.
"""

import dataclasses
import enum


class Keeper(enum.Enum):
    """The backends that must complete the checkpoint. In a static row, torchrun's backend `static` stands for c10d."""

    BOTH = enum.auto()
    PLUG_IN = enum.auto()  # It promises more than c10d here.
    NEITHER = enum.auto()  # If c10d keeps it after all, the plug-in must too.
    C10D = enum.auto()  # The plug-in gives it up by design.


BOTH, PLUG_IN, NEITHER, C10D = Keeper


@dataclasses.dataclass(frozen=True)
class Scenario:
    moment: str
    fault: str
    keeper: Keeper
    variants: str = ""
    is_sample: bool = False
    is_embedded_sample: bool = False

    @property
    def name(self) -> str:
        return "-".join([self.moment, self.fault, *self.variants.split()])

    def has(self, variant: str) -> bool:
        return variant in self.variants.split()

    @property
    def control(self) -> str:
        """PyTorch's own backend for this row."""
        return "static" if self.has("static") else "c10d"

    @property
    def ends_no_process(self) -> bool:
        """Then the first workers are work that must be kept too."""
        return self.fault in ("suspended", "cut_off", "none")

    @property
    def blamed_rank(self) -> int | None:
        """Only for the faults in which a collective reaches its timeout."""
        return {"times_out": 0, "spins": 1}.get(self.fault)

    @property
    def has_next_round(self) -> bool:
        """Under the plug-in. c10d does not notice every fault."""
        if self.fault in ("dies", "preempted", "cancelled"):
            return self.has("elastic") or self.has("replaced")
        return not self.ends_no_process and (self.has("restarts") or self.has("hang_timeout"))


SCENARIOS = [
    Scenario("start", "raises", BOTH, "restarts"),
    Scenario("start", "killed", BOTH, "restarts one_node"),
    Scenario("start", "hangs", BOTH, "restarts"),
    Scenario("start", "dies", BOTH, "replaced restarts"),
    Scenario("start", "preempted", BOTH, "replaced restarts"),
    Scenario("start", "suspended", BOTH),
    Scenario("step", "raises", BOTH, "restarts one_node"),
    Scenario("step", "killed", BOTH, "restarts"),
    Scenario("step", "hangs", BOTH, "restarts"),
    Scenario("step", "dies", BOTH, "elastic restarts"),
    Scenario("step", "preempted", BOTH, "elastic restarts"),
    Scenario("step", "suspended", BOTH, is_sample=True),
    Scenario("torch_save", "raises", PLUG_IN, "restarts", is_sample=True),
    Scenario("torch_save", "killed", PLUG_IN, "one_node"),
    Scenario("torch_save", "hangs", BOTH, "hang_timeout"),
    Scenario("torch_save", "dies", BOTH, "elastic"),
    Scenario("torch_save", "preempted", BOTH),
    Scenario("torch_save", "preempted", BOTH, "one_node survives_term", is_embedded_sample=True),
    Scenario("torch_save", "suspended", BOTH, "restarts"),
    Scenario("shards", "raises", BOTH),
    Scenario("shards", "killed", PLUG_IN, "restarts"),
    Scenario("shards", "hangs", PLUG_IN, "restarts one_node"),
    Scenario("shards", "dies", BOTH),
    Scenario("shards", "preempted", BOTH, "elastic"),
    Scenario("shards", "suspended", BOTH, "elastic"),
    Scenario("thread", "raises", BOTH),
    Scenario("thread", "killed", BOTH, "one_node survives_term no_error", is_sample=True),
    Scenario("thread", "hangs", BOTH, "hang_timeout"),
    Scenario("thread", "dies", BOTH, "elastic restarts"),
    Scenario("thread", "preempted", BOTH, "one_node survives_term no_error"),
    Scenario("thread", "suspended", BOTH, "one_node"),
    Scenario("child", "raises", PLUG_IN, "restarts"),
    Scenario("child", "killed", BOTH, "restarts one_node survives_term no_error"),
    Scenario("child", "hangs", BOTH),
    Scenario("child", "dies", BOTH),
    Scenario("child", "preempted", BOTH, "elastic"),
    Scenario("child", "suspended", BOTH),
    Scenario("async_save", "raises", PLUG_IN, "restarts one_node"),
    Scenario("async_save", "killed", BOTH),
    Scenario("async_save", "hangs", BOTH, "hang_timeout"),
    Scenario("async_save", "dies", BOTH, "elastic"),
    Scenario("async_save", "preempted", BOTH),
    Scenario("async_save", "suspended", BOTH, "one_node"),
    Scenario("except_block", "raises", BOTH),
    Scenario("except_block", "killed", BOTH, is_sample=True),
    Scenario("except_block", "hangs", BOTH),
    Scenario("except_block", "spins", BOTH),
    Scenario("except_block", "dies", BOTH, "elastic restarts"),
    Scenario("except_block", "preempted", BOTH),
    Scenario("except_block", "suspended", BOTH, "restarts"),
    Scenario("term_handler", "raises", BOTH, "restarts"),
    Scenario("term_handler", "killed", BOTH, "one_node"),
    Scenario("term_handler", "hangs", BOTH, "restarts one_node"),
    Scenario("term_handler", "dies", BOTH, "replaced", is_embedded_sample=True),
    Scenario("term_handler", "preempted", BOTH, "one_node"),
    Scenario("term_handler", "suspended", BOTH),
    Scenario("upload", "raises", PLUG_IN, "restarts one_node"),
    Scenario("upload", "killed", BOTH),
    Scenario("upload", "hangs", PLUG_IN, "restarts"),
    Scenario("upload", "dies", BOTH, "elastic", is_sample=True),
    Scenario("upload", "preempted", BOTH, "elastic restarts"),
    Scenario("upload", "suspended", BOTH),
    Scenario("evaluation", "raises", BOTH),
    Scenario("evaluation", "raises", NEITHER, "restarts"),
    Scenario("evaluation", "killed", BOTH),
    Scenario("evaluation", "hangs", BOTH),
    Scenario("evaluation", "times_out", BOTH),
    Scenario("evaluation", "dies", BOTH),
    # The plug-in begins the next round at once, while c10d notices the loss only in the next collective.
    Scenario("evaluation", "dies", C10D, "elastic"),
    Scenario("evaluation", "preempted", BOTH, "restarts"),
    Scenario("evaluation", "suspended", BOTH, "elastic"),
    Scenario("pause", "killed", BOTH),
    Scenario("pause", "dies", BOTH),
    Scenario("final_model", "raises", PLUG_IN, "one_node"),
    Scenario("final_model", "killed", BOTH, is_sample=True),
    Scenario("final_model", "hangs", BOTH),
    Scenario("final_model", "dies", BOTH, "elastic"),
    Scenario("final_model", "preempted", BOTH, "restarts"),
    Scenario("final_model", "suspended", BOTH),
    Scenario("step", "none", BOTH, "static node_0", is_embedded_sample=True),
    Scenario("step", "raises", NEITHER, "static"),
    Scenario("step", "raises", BOTH, "static restarts"),
    Scenario("step", "dies", NEITHER, "static"),
    Scenario("step", "dies", NEITHER, "static node_0"),
    Scenario("step", "dies", BOTH, "static replaced restarts"),
    Scenario("step", "dies", PLUG_IN, "static node_0 replaced restarts"),
    Scenario("step", "cut_off", BOTH, "static"),
    Scenario("step", "cut_off", BOTH, "static long"),
    # With restarts, the plug-in counts a node as lost after heartbeat_timeout, while plain torchrun waits.
    Scenario("step", "cut_off", C10D, "static long restarts"),
    Scenario("torch_save", "raises", BOTH, "static"),
    Scenario("torch_save", "dies", BOTH, "static node_0"),
    Scenario("term_handler", "cancelled", BOTH, "static"),
]
