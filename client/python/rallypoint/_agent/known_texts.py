"""The only Python code that decides by the words of the cluster. These words are in replicated records.

Errors have a `reason` instead. The C library also finds it for etcd and older members (raft/base/known_texts.h).
"""

CHECK_FAILED = "its check failed"  # Agents of all releases begin the health_reason of a failed check with this.
NO_RESTART_LEFT = "it has no restart left"  # the promise_reason of a node whose failure ends the job


def is_failed_check(health_reason: str) -> bool:
    return health_reason.startswith(CHECK_FAILED)


def is_plain_cancellation(cause: str) -> bool:
    """Returns True for the cause of a job that was cancelled without one."""
    return cause == "cancelled"


def is_success(cause: str) -> bool:
    """Takes the cause with which a run was closed."""
    return cause == "all nodes have finished"


def is_agent_gone(gone_reason: str) -> bool:
    """Returns True if a node's agent has left or its connection has closed, and False if it has only been silent."""
    return gone_reason == "left" or gone_reason.startswith(("left: ", "was lost: its connection broke and "))
