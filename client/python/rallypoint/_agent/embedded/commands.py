"""The hash by which agents compare their commands. Arguments hold secrets, and anybody can read the members' keys."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
from collections.abc import Sequence

_SCRIPT_BYTES_MAX = 1 << 20  # The rest of a larger program is not compared.
# Each guess of a secret takes 32 MiB and about 0.1 s, and a right guess of a long one looks like many wrong ones.
_SCRYPT_COST, _SCRYPT_MEMORY_BYTES_MAX, _HASH_BYTES = 1 << 15, 64 << 20, 4


def _script(path: str) -> str:
    """One script may have several paths, and one path several scripts."""
    with contextlib.suppress(OSError, ValueError):
        if os.path.isfile(path):
            with open(path, "rb") as file:
                return f"{os.path.basename(path)} {hashlib.sha256(file.read(_SCRIPT_BYTES_MAX)).hexdigest()}"
    return path


def command_text(words: Sequence[str]) -> bytes:
    """Takes the script and its arguments. The result must not leave this process."""
    return json.dumps([*map(_script, words[:1]), *words[1:]]).encode()


def command_hash(text: bytes, salt: bytes) -> str:
    try:
        key = hashlib.scrypt(text, salt=salt, n=_SCRYPT_COST, r=8, p=1, maxmem=_SCRYPT_MEMORY_BYTES_MAX)
    except (AttributeError, ValueError):  # OpenSSL has no scrypt in FIPS mode.
        key = hashlib.pbkdf2_hmac("sha256", text, salt, 600_000)
    return key[:_HASH_BYTES].hex()
