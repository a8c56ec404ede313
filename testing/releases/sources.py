"""What a release promises in its source files: the wire contract, and the SQL of its migrations."""

import hashlib
import re
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from google.protobuf import descriptor_pb2 as pb
from rig.processes import run


def descriptors(source: Path) -> bytes:
    """Compiles the .proto files of a source tree to a `FileDescriptorSet`."""
    root = source / "proto/proto"
    files = sorted(str(file.relative_to(root)) for file in root.rglob("*.proto"))
    with tempfile.NamedTemporaryFile() as out:
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"--descriptor_set_out={out.name}"]
        run([*protoc, *files], cwd=root)
        return out.read()


def contract(descriptor_set: bytes) -> set[str]:
    """One line for each thing that generated code or the wire format depends on."""
    lines: set[str] = set()
    for file in pb.FileDescriptorSet.FromString(descriptor_set).file:
        found = [*types(file.package, file.message_type, file.enum_type), *services(file)]
        found += [f"option {option.name} = {value}" for option, value in file.options.ListFields()]
        # Generated code is imported by file, so a type that moves to another one breaks programs.
        lines |= {f"{line} in {file.name}" for line in found}
    return lines


def services(file: pb.FileDescriptorProto) -> Iterator[str]:
    for service in file.service:
        yield f"service {file.package}.{service.name}"
        for method in service.method:
            name = f"{file.package}.{service.name}/{method.name}"
            request = "stream " * method.client_streaming + method.input_type[1:]
            reply = "stream " * method.server_streaming + method.output_type[1:]
            yield f"rpc {name}({request}) returns ({reply})"
            if method.options.idempotency_level:
                yield f"idempotency of {name}"


def types(scope: str, messages: Iterable[pb.DescriptorProto], enums: Iterable[pb.EnumDescriptorProto]) -> Iterator[str]:
    for enum in enums:
        yield from (f"enum value {scope}.{enum.name}.{value.name} = {value.number}" for value in enum.value)
    for message in messages:
        name = f"{scope}.{message.name}"
        yield f"message {name}"
        yield from (f"field {name}.{field.name} = {field.number} ({shape(message, field)})" for field in message.field)
        yield from (f"reserved {name} {n}" for span in message.reserved_range for n in range(span.start, span.end))
        yield from types(name, message.nested_type, message.enum_type)


def shape(message: pb.DescriptorProto, field: pb.FieldDescriptorProto) -> str:
    words = field.type_name[1:] or field.Type.Name(field.type).removeprefix("TYPE_").lower()
    if field.label == field.LABEL_REPEATED:
        words = f"repeated {words}"
    elif field.proto3_optional:
        words = f"optional {words}"
    elif field.HasField("oneof_index"):
        words += f", oneof {message.oneof_decl[field.oneof_index].name}"
    return f"{words}, JSON {field.json_name}"


def schemas(source: Path) -> set[str]:
    """The name and hash of each migration. Comments and layout do not count, and neither do outer folders."""
    lines = set()
    for file in source.glob("*/src/**/schema_*.sql"):
        statements = " ".join(re.sub(r"--.*", "", file.read_text()).split())
        lines.add(f"{file.parent.name}/{file.name} {hashlib.sha256(statements.encode()).hexdigest()[:16]}")
    return lines
