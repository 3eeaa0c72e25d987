"""Compares the console's schemas (server/clients/console/web/api/wire.ts) with the descriptors of the protos.

The path of each call of the gateway selects an RPC. The call's decoder is compared with that RPC's response, and the
fields at the top of its request with the RPC's request. A schema that no call reaches is a difference too, and so is
an expression that this reader does not know. So nothing is skipped silently.
"""

import dataclasses
import re
from collections.abc import Iterator
from typing import Any

from auth_clients import gateway_paths, methods
from google.protobuf.descriptor import FieldDescriptor

_WIDE = {"int64", "uint64", "sint64", "fixed64", "sfixed64"}
_NUMBERS = _WIDE | {"int32", "uint32", "sint32", "fixed32", "sfixed32", "float", "double"}
# The proto types that each decoder reads. `text` keeps the name of an enum's value, also one of a newer release.
_DECODERS = {
    "id": _WIDE,
    "number": _NUMBERS,
    "flag": {"bool"},
    "bytes": {"bytes"},
    "name": {"string"},
    "lines": {"string"},
    "text": {"string", "enum"},
    "oneOf": {"enum"},
    "message": {"message"},
}
# The same for the TypeScript types of a request's fields.
_REQUEST_TYPES = {"string": _WIDE | {"string", "enum"}, "number": _NUMBERS, "boolean": {"bool"}}
_REQUEST_TYPES |= {"Id": _WIDE, "Bytes": {"bytes"}}
_TYPE_NAMES = {number: name[5:].lower() for name, number in vars(FieldDescriptor).items() if name.startswith("TYPE_")}


@dataclasses.dataclass(frozen=True)
class Code:
    """A piece of a source file."""

    file: str
    source: str = dataclasses.field(repr=False)
    start: int
    end: int

    @property
    def text(self) -> str:
        return self.source[self.start : self.end]

    @property
    def place(self) -> str:
        return f"{self.file}:{len(self.source[: self.start + 1].splitlines())}"

    def at(self, start: int, end: int) -> "Code":
        text = self.source[start:end]
        start += len(text) - len(text.lstrip())
        return Code(self.file, self.source, start, start + len(text.strip()))

    def expression_at(self, start: int) -> "Code":
        """Ends before the first comma, semicolon or closing bracket that is not nested."""
        depth = 0
        for mark in re.compile(r'"[^"\n]*"|[][(){},;]').finditer(self.source, start):
            depth += (mark[0] in "([{") - (mark[0] in ")]}")
            if depth < 0 or (depth == 0 and mark[0] in ",;"):
                return self.at(start, mark.start())
        raise AssertionError(f"{self.place}: an expression does not end")

    def items(self) -> list["Code"]:
        """The arguments of a call, or the entries of an object."""
        found, position = [], re.compile(r"[({]").search(self.source, self.start).end()
        while (item := self.expression_at(position)).text:
            found.append(item)
            position = re.compile(r"\s*[,;]?").match(self.source, item.end).end()
        return found

    def fields(self) -> Iterator[tuple[str, "Code"]]:
        """The names and values of an object. In `{ name }`, the name is also the value."""
        for item in self.items():
            name, colon, _ = item.text.partition(":")
            yield name.rstrip("?"), self.at(item.start + len(name) + 1, item.end) if colon else item


class Comparison:
    def __init__(self, sources: dict[str, str]) -> None:
        """`sources` has the text of each TypeScript file, by its path below web/."""
        self.differences: set[str] = set()
        self._files = {}
        for file, text in sources.items():
            text = re.sub(r"(?ms)(?:^|(?<= ))(//[^\n]*|/\*.*?\*/)", lambda comment: "\n" * comment[0].count("\n"), text)
            self._files[file] = Code(file, text, 0, len(text))
        self._rpcs = {path: methods()[name] for name, path in gateway_paths().items()}
        self._covered: set[Code] = set()

        for call in self._find(r'\b(call|callWithLeader)\(\s*"'):
            path, request, decoder = call.items()
            if rpc := self._rpcs.get(path.text.strip('"')):
                self._compare_request(request, rpc.input_type)
                self._compare_message(self._resolve(decoder), rpc.output_type)
            else:
                self._note(path, f"the gateway has no path {path.text}")
        self._compare_special_schemas()
        self._compare_job_states()
        for schema in set(self._find(r"(?<!function )\b(message|oneOf)\(")) - self._covered:
            self._note(schema, "no call with a literal path uses this schema, so it was compared with no proto")

    def _note(self, code: Code, text: str) -> None:
        self.differences.add(f"{code.place}: {text}")

    def _find(self, pattern: str) -> Iterator[Code]:
        for file in self._files.values():
            yield from (file.expression_at(found.start()) for found in re.finditer(pattern, file.source))

    def _resolve(self, code: Code) -> Code:
        """Follows a name to its nearest definition before it, or to the file from which it is imported."""
        if not code.text.isidentifier() or code.text in _DECODERS:
            return code
        file, end = code, code.start
        if imported := re.search(rf'import {{[^}}]*\b{code.text}\b[^}}]*}} from "\./(\w+)"', code.source):
            file = self._files[f"api/{imported[1]}.ts"]
            end = file.end
        definitions = list(re.finditer(rf"\bconst {code.text} =", file.source[:end]))
        return self._resolve(file.expression_at(definitions[-1].end())) if definitions else code

    def _field(self, code: Code, message: Any, name: str) -> Any:
        if name not in message.fields_by_name:
            self._note(code, f"{message.name} has no field {name}")
        return message.fields_by_name.get(name)

    def _has_type(self, code: Code, field: Any, written: str, types: set[str], is_list: bool) -> bool:
        is_repeated = field.label == field.LABEL_REPEATED
        if _TYPE_NAMES[field.type] in types and is_list == is_repeated:
            return True
        declared = "repeated " * is_repeated + _TYPE_NAMES[field.type]
        self._note(code, f"{field.containing_type.name}.{field.name} is {declared}, but the console has {written}")
        return False

    def _compare_message(self, schema: Code, message: Any) -> None:
        if not re.match(r"message\(\s*{", schema.text):
            self._note(schema, f"{message.name} needs a decoder of the form message({{...}})")
            return
        self._covered.add(schema)
        for name, decoder in schema.items()[0].fields():
            if field := self._field(decoder, message, name):
                self._compare_field(decoder, field)

    def _compare_field(self, written: Code, field: Any) -> None:
        decoder = self._resolve(written)
        wrapper = decoder.text.partition("(")[0]
        if wrapper in ("list", "optional"):
            decoder = self._resolve(decoder.items()[0])
        kind = decoder.text.partition("(")[0]
        if not self._has_type(written, field, written.text, _DECODERS.get(kind, set()), wrapper == "list"):
            return
        if wrapper == "optional" and not (field.message_type or field.containing_oneof):
            self._note(written, f"{field.containing_type.name}.{field.name} is not optional, so its zero is not sent")
        if kind == "message":
            self._compare_message(decoder, field.message_type)
        elif kind == "oneOf":
            self._compare_enum(decoder, field.enum_type)

    def _compare_enum(self, schema: Code, enum: Any) -> None:
        """All values are needed, because the decoder turns any other into the first. Only a zero that is named
        *_UNSPECIFIED may be left out, so that the console can choose what it shows for an unknown value.
        """
        self._covered.add(schema)
        names = [item.text.strip('"') for item in schema.items()]
        zero = enum.values_by_number[0].name
        if names[0] != zero and (zero in names or not zero.endswith("_UNSPECIFIED")):
            self._note(schema, f"the zero of {enum.name} is {zero}, which must come first")
        for name in set(names) - set(enum.values_by_name):
            self._note(schema, f"{enum.name} has no value {name}")
        for name in set(enum.values_by_name) - {zero, *names}:
            self._note(schema, f"the console lacks the value {name} of {enum.name}")

    def _compare_request(self, request: Code, message: Any) -> None:
        """Compares the names in an object, and the names and types that a parameter `request` declares."""
        request = self._resolve(request)
        if request.text.startswith("{"):
            for name, value in request.fields():
                if name.startswith("..."):
                    self._compare_request(value.at(value.start + 3, value.end), message)
                else:
                    self._field(value, message, name)
            return
        function = request.source.rindex("function ", 0, request.start)
        parameters = dict(request.at(function, request.start).fields())
        if request.text not in parameters:
            self._note(request, f"the fields of the request {request.text} cannot be found")
        elif parameters[request.text].text != "object":
            for name, declared in parameters[request.text].fields():
                if field := self._field(declared, message, name):
                    types = _REQUEST_TYPES.get(declared.text.removesuffix("[]"), set())
                    self._has_type(declared, field, declared.text, types, declared.text.endswith("[]"))

    def _compare_special_schemas(self) -> None:
        """These answers do not come through call()."""
        line = self._definition("api/keys.ts", "watchLine")
        parts = dict(line.items()[0].fields())
        self._compare_message(parts["result"], self._rpcs["/v3/watch"].output_type)
        # No proto describes the frame of a stream's line, its error, or the v2 API.
        v2 = self._definition("api/v2_keys.ts", "answer")
        self._covered |= {line, parts["error"].items()[0], v2, dict(v2.items()[0].fields())["node"]}

    def _definition(self, file: str, name: str) -> Code:
        code, head = self._files[file], f"const {name} ="
        return code.expression_at(code.source.index(head) + len(head))

    def _compare_job_states(self) -> None:
        """A job's state is read as text, so tsc does not check the names with which the pages compare it."""
        states = self._rpcs["/rallypoint/v1/jobs/move"].input_type.fields_by_name["to"].enum_type
        for file in self._files.values():
            for found in re.finditer(r'(?<!reason === ")\bJOB_[A-Z_]+', file.source):
                if found[0] not in states.values_by_name:
                    self._note(file.at(*found.span()), f"{states.name} has no value {found[0]}")
