"""The services and types of rallypoint.v1 with their comments, as protoc reads them."""

import dataclasses
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2

from .sources import REPOSITORY, read

PACKAGE = ".rallypoint.v1."
_File, _Message = descriptor_pb2.FileDescriptorProto, descriptor_pb2.DescriptorProto


@dataclasses.dataclass
class Entry:
    """A field of a message, or a value of an enum."""

    name: str
    comment: str
    type: str = ""  # a scalar, or a key of Protos.types
    label: str = ""  # such as "repeated"


@dataclasses.dataclass
class Type:
    comment: str
    entries: list[Entry]
    is_enum: bool = False


@dataclasses.dataclass
class Method:
    name: str  # "Jobs.Show"
    comment: str
    request: str
    response: str


@dataclasses.dataclass
class Service:
    file: str
    comment: str  # that of its file
    methods: list[Method]


def compile_protos() -> Any:
    """Returns a FileDescriptorSet."""
    files = sorted(str(path.relative_to(REPOSITORY)) for path in REPOSITORY.glob("rendezvous/*.proto"))
    with tempfile.TemporaryDirectory() as folder:
        output = Path(folder, "descriptors")
        command = ["protoc", "-I.", "--include_source_info", f"--descriptor_set_out={output}", *files]
        subprocess.run(command, cwd=REPOSITORY, check=True)
        return descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes())


def comments_of(file: Any) -> dict[tuple[int, ...], str]:
    """The keys are the paths of SourceCodeInfo, which descriptor.proto explains."""
    lines, comments = read(file.name).splitlines(), {}
    for location in file.source_code_info.location:
        text = location.leading_comments + location.trailing_comments
        # protoc drops a comment behind the closing brace of a message that has one line.
        if len(location.span) == 3 and lines[location.span[0]][: location.span[2]].endswith("}"):
            text += lines[location.span[0]][location.span[2] :].partition("//")[2]
        comments[tuple(location.path)] = re.sub(r"^ Row: (.)", lambda match: match[1].upper(), text)
    return comments


def field_entry(message: Any, field: Any, comment: str) -> Entry:
    scalar = field.Type.Name(field.type).removeprefix("TYPE_").lower()
    entry = Entry(field.name, comment, field.type_name.removeprefix(PACKAGE) or scalar)
    if field.label == field.LABEL_REPEATED:
        entry.label = "repeated"
    elif field.proto3_optional:
        entry.label = "optional"
    elif field.HasField("oneof_index"):
        entry.label = f"oneof {message.oneof_decl[field.oneof_index].name}:"
    return entry


class Protos:
    def __init__(self) -> None:
        self.types: dict[str, Type] = {}
        self.services: dict[str, Service] = {}
        for file in compile_protos().file:
            self._comments = comments_of(file)
            for index, message in enumerate(file.message_type):
                self._add_message("", message, (_File.MESSAGE_TYPE_FIELD_NUMBER, index))
            for index, enum in enumerate(file.enum_type):
                self._add_enum("", enum, (_File.ENUM_TYPE_FIELD_NUMBER, index))
            for index, service in enumerate(file.service):
                self._add_service(file, service, (_File.SERVICE_FIELD_NUMBER, index))

    def _add_message(self, scope: str, message: Any, path: tuple[int, ...]) -> None:
        fields = [
            field_entry(message, field, self._comments[(*path, _Message.FIELD_FIELD_NUMBER, index)])
            for index, field in enumerate(message.field)
        ]
        name = scope + message.name
        self.types[name] = Type(self._comments[path], fields)
        for index, nested in enumerate(message.nested_type):
            self._add_message(name + ".", nested, (*path, _Message.NESTED_TYPE_FIELD_NUMBER, index))
        for index, enum in enumerate(message.enum_type):
            self._add_enum(name + ".", enum, (*path, _Message.ENUM_TYPE_FIELD_NUMBER, index))

    def _add_enum(self, scope: str, enum: Any, path: tuple[int, ...]) -> None:
        values = [
            Entry(value.name, self._comments[(*path, enum.VALUE_FIELD_NUMBER, index)])
            for index, value in enumerate(enum.value)
            if not value.name.endswith("UNSPECIFIED") or self._comments[(*path, enum.VALUE_FIELD_NUMBER, index)]
        ]
        self.types[scope + enum.name] = Type(self._comments[path], values, is_enum=True)

    def _add_service(self, file: Any, service: Any, path: tuple[int, ...]) -> None:
        methods = [
            Method(
                f"{service.name}.{method.name}",
                self._comments[(*path, service.METHOD_FIELD_NUMBER, index)],
                method.input_type.removeprefix(PACKAGE),
                method.output_type.removeprefix(PACKAGE),
            )
            for index, method in enumerate(service.method)
        ]
        self.services[service.name] = Service(file.name, self._comments[(_File.SYNTAX_FIELD_NUMBER,)], methods)
