"""The key by which agents find out whether they belong to one job. It is a hash, because arguments hold secrets."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Sequence

from .torch_adapter import launched_command

# Each guess of a secret takes 32 MiB and about 0.1 s.
_SCRYPT_COST, _SCRYPT_MEMORY_BYTES_MAX, _KEY_BYTES = 1 << 15, 64 << 20, 16


def slow_hash(run: str, parts: Sequence[object]) -> str:
    text, salt = json.dumps(parts).encode(), json.dumps(["rallypoint", run]).encode()
    try:
        key = hashlib.scrypt(text, salt=salt, n=_SCRYPT_COST, r=8, p=1, maxmem=_SCRYPT_MEMORY_BYTES_MAX)
    except (AttributeError, ValueError):  # OpenSSL has no scrypt in FIPS mode.
        key = hashlib.pbkdf2_hmac("sha256", text, salt, 600_000)
    return key[:_KEY_BYTES].hex()


def command_key(run: str, min_nodes: int, max_nodes: int, with_arguments: bool = True) -> str:
    """The script counts only by its name, because the nodes may keep it in different folders."""
    words = launched_command() or [""]
    script_words = 2 if words[0] == "-m" else 1
    arguments = words[script_words:] if with_arguments else []
    return slow_hash(run, [min_nodes, max_nodes, *map(os.path.basename, words[:script_words]), *arguments])
