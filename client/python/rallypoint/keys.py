"""Keys and values: the types of results, and the conversion of arguments into requests."""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import numbers
import operator
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import Any, Literal, Protocol, TypedDict, Union

from .errors import InvalidArgument

Text = Union[str, bytes, bytearray, memoryview]
Value = Union[Text, int, float]
EventType = Literal["PUT", "DELETE"]


class HasLeaseId(Protocol):
    @property
    def id(self) -> int: ...


LeaseOrId = Union[HasLeaseId, int, None]


class RangeOptions(TypedDict, total=False):
    """The less common options of Client.range() and txn.get()."""

    sort_by: Literal["key", "value", "version", "create_revision", "mod_revision"]
    descending: bool
    serializable: bool
    min_mod_revision: int
    max_mod_revision: int
    min_create_revision: int
    max_create_revision: int


_SORT_TARGETS = {
    "key": "KEY",
    "value": "VALUE",
    "version": "VERSION",
    "create_revision": "CREATE",
    "mod_revision": "MOD",
}


@dataclasses.dataclass(frozen=True)
class KeyValue:
    """A key with its value. `version` is 1 after its creation, and `lease` is 0 if it has none."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    @staticmethod
    def _of(fields: Mapping[str, Any]) -> KeyValue:
        counters = (int(fields[name]) for name in ("create_revision", "mod_revision", "version", "lease"))
        return KeyValue(decode(fields["key"]), decode(fields["value"]), *counters)


class KeyValues(list[KeyValue]):
    """A list of pairs that also tells about the request that returned it.

    revision: the cluster's revision at that time.
    total: the number of keys that were in the range, written or deleted. Limits and filters do not reduce it.
    more: whether the limit has left pairs out.
    """

    revision: int = 0
    total: int = 0
    more: bool = False

    @staticmethod
    def _of(response: Mapping[str, Any]) -> KeyValues:
        """Reads the response to a range, put or delete."""
        pairs = response.get("kvs") or response.get("prev_kvs") or filter(None, [response.get("prev_kv")])
        found = KeyValues(map(KeyValue._of, pairs))
        found.revision = int(response["header"]["revision"])
        found.total = int(response.get("count", response.get("deleted", 1)))
        found.more = response.get("more", False)
        return found


@dataclasses.dataclass(frozen=True)
class Event:
    """One change of a key. `previous` is set if the watch has prev_kv=True and the key existed."""

    type: EventType
    kv: KeyValue
    previous: KeyValue | None

    @property
    def key(self) -> bytes:
        """The key that changed."""
        return self.kv.key

    @property
    def value(self) -> bytes:
        """The new value. It is empty for a deletion."""
        return self.kv.value

    @staticmethod
    def _of(fields: Mapping[str, Any]) -> Event:
        previous = fields.get("prev_kv")
        return Event(fields["type"], KeyValue._of(fields["kv"]), KeyValue._of(previous) if previous else None)


def _as_number(data: Any) -> int | float | None:
    with contextlib.suppress(TypeError):
        return operator.index(data)
    return float(data) if isinstance(data, numbers.Real) else None


def to_bytes(data: Any, is_value: bool = False) -> bytes:
    """Numbers need care, because bytes(5) is five NUL bytes. As values they are stored as decimal text."""
    if isinstance(data, (str, bytes)):
        return data.encode() if isinstance(data, str) else data
    if not isinstance(data, (bool, Mapping, AbstractSet)):
        number = _as_number(data)
        if number is None:
            with contextlib.suppress(TypeError, ValueError):
                return bytes(data)
        elif is_value:
            return (int.__repr__(number) if isinstance(number, int) else repr(number)).encode()
    rule = "a value must be str, bytes, int or float" if is_value else "a key must be str or bytes"
    raise TypeError(f"{rule}, not {type(data).__name__}")


def encode_key(key: Text) -> str:
    return base64.b64encode(to_bytes(key)).decode()


def encode_value(value: Value) -> str:
    return base64.b64encode(to_bytes(value, is_value=True)).decode()


def decode(text: str) -> bytes:
    return base64.b64decode(text)


def prefix_end(prefix: Text) -> bytes:
    """Returns the end of the range of all keys with that prefix."""
    key = to_bytes(prefix).rstrip(b"\xff")
    return key[:-1] + bytes([key[-1] + 1]) if key else b"\0"


def key_range(key: Text, range_end: Text | None = None, prefix: bool = False) -> dict[str, Any]:
    """A range may begin at the empty key, which the protocol spells as one NUL byte."""
    first = to_bytes(key)
    end = prefix_end(first) if prefix else b"" if range_end is None else to_bytes(range_end)
    return {"key": encode_key(first or b"\0"), "range_end": encode_key(end)} if end else {"key": encode_key(first)}


def lease_id(lease: LeaseOrId) -> int:
    if isinstance(lease, bool) and lease:
        raise TypeError("lease must be a Lease or its id, not True")
    given: Any = getattr(lease, "id", lease)
    return int(given or 0)


def range_fields(options: RangeOptions) -> dict[str, Any]:
    if unknown := options.keys() - RangeOptions.__annotations__.keys():
        raise TypeError(f"unknown option {min(unknown)}; allowed are {', '.join(RangeOptions.__annotations__)}")
    fields: dict[str, Any] = dict(options)
    sort_by, descending = fields.pop("sort_by", "key"), fields.pop("descending", False)
    if sort_by not in _SORT_TARGETS:
        raise InvalidArgument(f"sort_by={sort_by!r} is not one of {', '.join(_SORT_TARGETS)}")
    if descending or sort_by != "key":
        fields.update(sort_target=_SORT_TARGETS[sort_by], sort_order="DESCEND" if descending else "ASCEND")
    return fields
