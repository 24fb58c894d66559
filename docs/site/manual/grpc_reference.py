"""Writes the gRPC reference from the descriptors and comments that protoc extracts."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile

from google.protobuf import descriptor_pb2 as pb

PACKAGE = "tenure.v1"

# The position of a definition in its file: alternating field numbers and indexes.
Location = tuple[int, ...]


def grpc_reference(directory: Path) -> str:
    """Returns GitHub Markdown for the public package below `directory`."""
    sources = sorted(directory.joinpath(*PACKAGE.split(".")).glob("*.proto"))
    with NamedTemporaryFile() as output:
        options = [f"-I{directory}", "--include_source_info", f"-o{output.name}"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *sources], check=True)
        files = [ProtoFile(file) for file in pb.FileDescriptorSet.FromString(output.read()).file]

    lines = ["# gRPC API", f"The services and types of the package `{PACKAGE}`."]
    lines.extend(line for file in files for line in file.services())
    lines.extend(line for file in files for line in file.types())
    return "\n".join(lines)


class ProtoFile:
    def __init__(self, file: pb.FileDescriptorProto) -> None:
        self._file = file
        self._comments = {
            tuple(location.path): location.leading_comments + location.trailing_comments
            for location in file.source_code_info.location
        }

    def services(self) -> Iterator[str]:
        for index, service in enumerate(self._file.service):
            at = (self._file.SERVICE_FIELD_NUMBER, index)
            yield f"\n## {service.name} service"
            yield self._comments[at] or self._comments[(self._file.SYNTAX_FIELD_NUMBER,)]

            for position, method in enumerate(service.method):
                request = _argument(method.input_type, method.client_streaming)
                response = _argument(method.output_type, method.server_streaming)
                yield f"\n### {service.name}/{method.name} call\n{request} → {response}\n"
                yield self._comments[(*at, service.METHOD_FIELD_NUMBER, position)]

    def types(self) -> Iterator[str]:
        file = self._file
        yield f"\n## Types in {Path(file.name).name}"
        yield self._comments[(file.SYNTAX_FIELD_NUMBER,)]

        for index, message in enumerate(file.message_type):
            yield from self._message(message, "", (file.MESSAGE_TYPE_FIELD_NUMBER, index))
        for index, enum in enumerate(file.enum_type):
            yield from self._enum(enum, "", (file.ENUM_TYPE_FIELD_NUMBER, index))

    def _message(self, message: pb.DescriptorProto, scope: str, at: Location) -> Iterator[str]:
        yield f"\n### {scope}{message.name}\n{self._comments[at]}\n"
        yield "| Field | Type | Description |\n|---|---|---|" if message.field else "No fields."

        for index, field in enumerate(message.field):
            comment = self._cell((*at, message.FIELD_FIELD_NUMBER, index), field.options.deprecated)
            name = f"`{field.name}`&nbsp;=&nbsp;{field.number}"
            yield f"| {name} | {_field_type(field, message)} | {comment} |"

        scope = f"{scope}{message.name}."
        for index, nested in enumerate(message.nested_type):
            if not nested.options.map_entry:
                yield from self._message(
                    nested, scope, (*at, message.NESTED_TYPE_FIELD_NUMBER, index)
                )
        for index, enum in enumerate(message.enum_type):
            yield from self._enum(enum, scope, (*at, message.ENUM_TYPE_FIELD_NUMBER, index))

    def _enum(self, enum: pb.EnumDescriptorProto, scope: str, at: Location) -> Iterator[str]:
        yield f"\n### {scope}{enum.name}\n{self._comments[at]}\n"
        yield "| Value | Description |\n|---|---|"

        for index, value in enumerate(enum.value):
            comment = self._cell((*at, enum.VALUE_FIELD_NUMBER, index), value.options.deprecated)
            yield f"| `{value.name}`&nbsp;=&nbsp;{value.number} | {comment} |"

    def _cell(self, at: Location, is_deprecated: bool) -> str:
        text = " ".join(self._comments[at].split()).replace("|", r"\|")
        return f"**Deprecated.** {text}" if is_deprecated else text


def _argument(type_name: str, is_stream: bool) -> str:
    return f"stream of {_link(type_name)}" if is_stream else _link(type_name)


def _field_type(field: pb.FieldDescriptorProto, message: pb.DescriptorProto) -> str:
    # protoc represents a map as a repeated message with a key and a value.
    for entry in message.nested_type:
        if entry.options.map_entry and field.type_name.endswith(f".{message.name}.{entry.name}"):
            return "map from " + " to ".join(_field_type(part, entry) for part in entry.field)

    scalar = field.Type.Name(field.type).removeprefix("TYPE_").lower()
    name = _link(field.type_name) if field.type_name else f"`{scalar}`"

    if field.label == field.LABEL_REPEATED:
        return f"repeated {name}"
    if field.proto3_optional:
        return f"optional {name}"
    if field.HasField("oneof_index"):
        return f"{name}, in oneof `{message.oneof_decl[field.oneof_index].name}`"
    return name


def _link(type_name: str) -> str:
    name = type_name.removeprefix(f".{PACKAGE}.")
    if name == type_name:
        return f"`{name.lstrip('.')}`"
    return f"[`{name}`](#{name.lower().replace('.', '')})"
