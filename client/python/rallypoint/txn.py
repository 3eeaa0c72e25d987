"""Builds transactions for Client.txn():

    Txn().when(txn.value("seat") == "free").then(txn.put("seat", "me")).otherwise(txn.get("seat"))

All conditions must hold. A missing key has version, revisions and lease 0, and fails each condition on its value.
"""

from __future__ import annotations

import dataclasses
import operator
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, NoReturn, TypeVar

from . import keys
from .keys import KeyValues, LeaseOrId, RangeOptions, Text, Value

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = [
    "Condition",
    "Field",
    "Operation",
    "Txn",
    "TxnResult",
    "create_revision",
    "delete",
    "exists",
    "get",
    "lease",
    "missing",
    "mod_revision",
    "put",
    "value",
    "version",
]

_T = TypeVar("_T")


@dataclasses.dataclass(frozen=True)
class Condition:
    """A comparison that the cluster evaluates. Pass it to Txn.when()."""

    request: dict[str, Any]

    def __bool__(self) -> NoReturn:
        raise TypeError("only the cluster can evaluate a condition; pass each one to Txn().when(first, second)")


@dataclasses.dataclass(frozen=True)
class Operation:
    """A put, get or delete. Pass it to Txn.then() or Txn.otherwise()."""

    kind: str
    request: dict[str, Any]


class Field(Generic[_T]):
    """A field of a key, or of each key with a prefix. The operators ==, !=, < and > make a Condition of it."""

    def __init__(self, name: str, convert: Callable[[_T], object], key: Text, prefix: bool) -> None:
        self._name, self._convert = name, convert
        self._request = {**keys.key_range(key, prefix=prefix), "target": name.removesuffix("_revision").upper()}

    def _compare(self, result: str, other: _T) -> Condition:
        return Condition({**self._request, "result": result, self._name: self._convert(other)})

    def __eq__(self, other: _T) -> Condition:  # type: ignore[override]
        return self._compare("EQUAL", other)

    def __ne__(self, other: _T) -> Condition:  # type: ignore[override]
        return self._compare("NOT_EQUAL", other)

    def __lt__(self, other: _T) -> Condition:
        return self._compare("LESS", other)

    def __gt__(self, other: _T) -> Condition:
        return self._compare("GREATER", other)


class _ValueField(Field[Value]):
    def _compare(self, result: str, other: Value) -> Condition:
        if result in ("LESS", "GREATER") and isinstance(other, (int, float)):
            raise TypeError("values are ordered as bytes, where 10 comes before 9; compare with str or bytes")
        return super()._compare(result, other)


def value(key: Text, *, prefix: bool = False) -> Field[Value]:
    """The value of the key. Values are compared byte by byte."""
    return _ValueField("value", keys.encode_value, key, prefix)


def version(key: Text, *, prefix: bool = False) -> Field[int]:
    """The number of puts since the key was created."""
    return Field("version", operator.index, key, prefix)


def create_revision(key: Text, *, prefix: bool = False) -> Field[int]:
    """The revision at which the key was created."""
    return Field("create_revision", operator.index, key, prefix)


def mod_revision(key: Text, *, prefix: bool = False) -> Field[int]:
    """The revision of the key's last put."""
    return Field("mod_revision", operator.index, key, prefix)


def lease(key: Text, *, prefix: bool = False) -> Field[LeaseOrId]:
    """The lease of the key."""
    return Field("lease", keys.lease_id, key, prefix)


def exists(key: Text, *, prefix: bool = False) -> Condition:
    """Holds if the key exists, or at least one key with the prefix."""
    return create_revision(key, prefix=prefix) > 0


def missing(key: Text, *, prefix: bool = False) -> Condition:
    """Holds if the key does not exist, or no key with the prefix."""
    return create_revision(key, prefix=prefix) == 0


def put(key: Text, value: Value, lease: LeaseOrId = None, *, prev_kv: bool = False) -> Operation:
    """Writes a key. With `prev_kv`, its result has the pair that it replaced."""
    pair = {"key": keys.encode_key(key), "value": keys.encode_value(value)}
    return Operation("request_put", {**pair, "lease": keys.lease_id(lease), "prev_kv": prev_kv})


def get(
    key: Text,
    range_end: Text | None = None,
    *,
    prefix: bool = False,
    limit: int = 0,
    revision: int = 0,
    keys_only: bool = False,
    **options: Unpack[RangeOptions],
) -> Operation:
    """Reads a key or a range. The options are those of Client.range()."""
    request = {**keys.key_range(key, range_end, prefix), **keys.range_fields(options)}
    return Operation("request_range", {**request, "limit": limit, "revision": revision, "keys_only": keys_only})


def delete(key: Text, range_end: Text | None = None, *, prefix: bool = False, prev_kv: bool = False) -> Operation:
    """Deletes a key or a range. With `prev_kv`, its result has the deleted pairs."""
    return Operation("request_delete_range", {**keys.key_range(key, range_end, prefix), "prev_kv": prev_kv})


class Txn:
    """A transaction. Each method adds to it and returns it. A Txn can also be an operation of another one."""

    def __init__(self) -> None:
        self._request: dict[str, list[dict[str, Any]]] = {"compare": [], "success": [], "failure": []}

    def when(self, *conditions: Condition) -> Txn:
        """Adds conditions, which must all hold."""
        for condition in conditions:
            if not isinstance(condition, Condition):
                raise TypeError(
                    f'when() takes conditions such as txn.value("k") == "v", not {type(condition).__name__}'
                )
            self._request["compare"].append(condition.request)
        return self

    def then(self, *operations: Operation | Txn) -> Txn:
        """Adds operations that run if all conditions hold."""
        self._request["success"].extend(map(_request_of, operations))
        return self

    def otherwise(self, *operations: Operation | Txn) -> Txn:
        """Adds operations that run if a condition fails."""
        self._request["failure"].extend(map(_request_of, operations))
        return self


def _request_of(operation: Operation | Txn) -> dict[str, Any]:
    if isinstance(operation, Txn):
        return {"request_txn": operation._request}
    if not isinstance(operation, Operation):
        raise TypeError(f"an operation is txn.put(), txn.get(), txn.delete() or a Txn, not {type(operation).__name__}")
    return {operation.kind: operation.request}


@dataclasses.dataclass(frozen=True)
class TxnResult:
    """The outcome of a transaction. It is true if the conditions held.

    results: the pairs of each put, get and delete of the branch that ran, in order.
    nested: the outcome of each transaction in that branch, in order.
    """

    succeeded: bool
    revision: int
    results: list[KeyValues]
    nested: list[TxnResult]

    def __bool__(self) -> bool:
        return self.succeeded

    @staticmethod
    def _of(response: dict[str, Any]) -> TxnResult:
        header = response["header"]
        parts = [(kind, {**body, "header": header}) for part in response["responses"] for kind, body in part.items()]
        results = [KeyValues._of(body) for kind, body in parts if kind != "response_txn"]
        nested = [TxnResult._of(body) for kind, body in parts if kind == "response_txn"]
        return TxnResult(response["succeeded"], int(header["revision"]), results, nested)
