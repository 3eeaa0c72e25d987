"""The error that deploy/package prints without a traceback."""


class Refusal(Exception):
    """The text names the cause and what to do next."""
