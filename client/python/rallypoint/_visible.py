"""Makes the names and messages of other nodes safe to show, as the server's raft/base/visible_text.h does."""

from __future__ import annotations

import logging
import re
import unicodedata

_NOT_PLAIN = re.compile(r"[^ -~\t]")
_HIDDEN = ("Cc", "Cf", "Cs", "Zl", "Zp")
_LOGGERS = ("rallypoint", "rallypoint.store", "rallypoint.torchrun")


def _escape(match: re.Match[str]) -> str:
    character = match.group()
    if character == "\n":
        return "\n  "
    return ascii(character)[1:-1] if unicodedata.category(character) in _HIDDEN else character


def visible(text: str) -> str:
    """Escapes control characters and direction marks. It indents further lines, so that none looks like a record."""
    return _NOT_PLAIN.sub(_escape, text)


def _escape_record(record: logging.LogRecord) -> bool:
    try:
        message = record.getMessage()
    except (TypeError, ValueError):
        return True  # The handler reports a wrong format, and the caller goes on.
    record.msg, record.args = visible(message), ()
    return True


def guard_loggers() -> None:
    """A filter applies only to the logger that has it, so each logger of the package must be listed."""
    for name in _LOGGERS:
        logging.getLogger(name).addFilter(_escape_record)
