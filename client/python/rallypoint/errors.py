"""What can go wrong, as gRPC's codes."""
from ._visible import visible


class RallypointError(Exception):
    """An error of the service or of the way to it. `code` is gRPC's number, `message` says what was wrong and what is allowed.

    `reason` tells errors of one code apart, such as "PREFIX_QUOTA" and "NO_SPACE". It is empty if there is none.
    """

    code = 2
    reason = ""

    def __init__(self, message: str, code: "int | None" = None) -> None:
        super().__init__(message)
        self.message = message
        if code is not None:
            self.code = code

    def __str__(self) -> str:
        return visible(self.message)


class Cancelled(RallypointError):
    """The client was closed, or the object belongs to the parent process."""
    code = 1


class InvalidArgument(RallypointError, ValueError):
    """The request can never succeed as it is."""
    code = 3


class DeadlineExceeded(RallypointError, TimeoutError):
    """The time ran out. A write may have been executed."""
    code = 4


class NotFound(RallypointError, KeyError):
    """The lease, job or run does not exist."""
    code = 5


class AlreadyExists(RallypointError):
    """The name or id is in use."""
    code = 6


class PermissionDenied(RallypointError):
    """The user's roles or the run token do not allow the request."""
    code = 7


class ResourceExhausted(RallypointError):
    """A limit of the cluster was reached, such as its space quota."""
    code = 8


class FailedPrecondition(RallypointError):
    """The state does not allow the call. For example, the attempt, the round or the leadership is over."""
    code = 9


class LockLost(FailedPrecondition):
    """The lock was lost inside its `with` block, so another holder may have run at the same time."""


class Aborted(RallypointError):
    """A comparison was lost: somebody else was faster."""
    code = 10


class OutOfRange(RallypointError):
    """The revision was compacted, or lies in the future."""
    code = 11


class Unavailable(RallypointError, ConnectionError):
    """No member answered in time. A write may have been executed; repeating it with the same idempotency key is safe."""
    code = 14


class Unauthenticated(RallypointError):
    """A certificate, password or token is missing or was refused."""
    code = 16


_BY_CODE = {kind.code: kind for kind in (Cancelled, InvalidArgument, DeadlineExceeded, NotFound, AlreadyExists, ResourceExhausted,
                                         FailedPrecondition, Aborted, OutOfRange, Unavailable, PermissionDenied, Unauthenticated)}
# etcd reports these with the code of InvalidArgument.
_LOGIN_REASONS = ("AUTH_FAILED", "USER_EMPTY")


def error_of(code: int, message: str, reason: str = "") -> RallypointError:
    """The exception for a status."""
    if code == InvalidArgument.code and reason in _LOGIN_REASONS:
        code = Unauthenticated.code
    error = _BY_CODE.get(code, RallypointError)(message, code)
    error.reason = reason
    return error
