"""`protoc` must read the served texts as it reads the originals, and generated code must get their ids."""

import ast
import base64
import os
import re
import subprocess
import sys
import tempfile
from fractions import Fraction
from pathlib import Path
from random import Random
from typing import Any

import grpc_tools
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from registry_api import Registry

import servers
from results import expect

PACKAGES = Path(grpc_tools.__file__).parents[1]
SCALARS = {
    "double": ["1.5", "-1e300", "inf", "nan", "7"],
    "float": ["0.1", "-inf", "3e10"],
    "bool": ["true", "false"],
    "string": [r'"a\"\n\\" ' + "'é'", '""'],
    "bytes": [r'"\000\xff\'z"'],
    **{of: ["-2147483648", "0x10", "017"] for of in ["int32", "sint32", "sfixed32"]},
    **{of: ["-9223372036854775808", "0"] for of in ["int64", "sint64", "sfixed64"]},
    **{of: ["4294967295"] for of in ["uint32", "fixed32"]},
    **{of: ["18446744073709551615"] for of in ["uint64", "fixed64"]},
}
TARGETS = ["File", "Message", "Field", "Oneof", "Enum", "EnumValue", "Service", "Method"]
OPTIONS = f"""syntax = "proto2"; package opt; import "google/protobuf/descriptor.proto";
option go_package = "example.com/opt";
enum Level {{ LOW = 0; HIGH = -1; }}
message Note {{
  {" ".join(f"optional {of} a_{of} = {number};" for number, of in enumerate(SCALARS, 1))}
  optional Level level = 20; repeated Note notes = 21; repeated sint32 packed = 22 [packed = true];
  map<string, int32> counts = 23; optional group Part = 24 {{ optional int32 n = 1; }} extensions 100;
}}
extend Note {{ optional string more = 100; }}
""" + "".join(
    f"extend google.protobuf.{target}Options {{ optional Note note_{target} = 5001;"
    f" repeated string tags_{target} = 5000; }}\n"
    for target in TARGETS
)
FEATURES = [
    "features.field_presence = IMPLICIT",
    "features.repeated_field_encoding = EXPANDED",
    "features.message_encoding = DELIMITED",
    "features.utf8_validation = NONE",
    "features.json_format = LEGACY_BEST_EFFORT",
]


class Generator:
    def __init__(self, rng: Random, index: int) -> None:
        self.rng, self.package, self.count = rng, f"p{index}.v1", 0
        self.is_proto2, self.edition = [(True, 0), (False, 0), (False, 2023), (False, 2024)][index % 4]
        self.types = ["google.protobuf.Timestamp", ".opt.Note"]

    def next(self) -> int:
        self.count += 1
        return self.count * 37 % 1009

    def note(self, depth: int = 2) -> str:
        members = [f"a_{of}: {self.rng.choice(values)}" for of, values in SCALARS.items()]
        members += ["level: HIGH", "packed: [-1, 2]", "Part { n: 1 }", "[opt.more]: 'x'"]
        members += ["counts { key: 'z' value: 1 } counts { key: 'a' value: 2 }"] * 3
        members += [f"notes {self.note(depth - 1)}" for _ in range(depth)]
        return "{ " + self.rng.choice([" ", ", "]).join(dict.fromkeys(self.rng.sample(members, 4))) + " }"

    def options(self, target: str) -> list[str]:
        note, tags = f"(opt.note_{target})", f"(.opt.tags_{target})"
        choices = [[f"{note} = {self.note()}"], [f"{note}.level = HIGH", f"{note}.a_bool = false"]]
        choices += [[f"{tags} = 'b'", f"{tags} = 'a'"] + ["deprecated = true"] * (target != "Oneof")]
        return self.rng.choice(choices) if self.rng.random() < 0.2 else []

    def block(self, head: str, target: str, statements: list[str]) -> str:
        options = [f"option {option};" for option in self.options(target)]
        if self.edition == 2024 and target in ("Message", "Enum"):
            head = self.rng.choice(["", "export ", "local "]) + head
        if self.edition == 2024 and self.rng.random() < 0.2:
            options.append("option features = { enforce_naming_style: STYLE_LEGACY };")
        return "\n".join([head + " { // a comment", *options, *statements, "}"])

    def field(self, depth: int, is_in_oneof: bool = False) -> str:
        rng, number, options = self.rng, self.next(), self.options("Field")
        labels = ["optional", "repeated", "required" if self.is_proto2 else ""]
        label = "" if is_in_oneof else rng.choice(labels[1:] if self.edition else labels)
        of = rng.choice(rng.choice([list(SCALARS), self.types]))
        if self.is_proto2 and depth and rng.random() < 0.1:
            return self.block(f"{label} group Group{number} = {number}", "Message", [self.field(depth - 1)])
        if not is_in_oneof and rng.random() < 0.2:
            label, of = "", f"map<{rng.choice(['string', 'sint64', 'bool'])}, {of}>"
            if self.edition and "string" in of:
                options.append("features.utf8_validation = NONE")
        elif self.edition:
            options += rng.choice([[], self.features(label, of, is_in_oneof)])
        elif self.is_proto2 and label != "repeated" and of in SCALARS:
            options.append(f"default = {rng.choice(SCALARS[of])}")
        elif label == "repeated" and "int" in of and of in SCALARS:
            options.append(f"packed = {rng.choice(SCALARS['bool'])}")
        options += rng.choice([[], [], [], [f"json_name = 'j{number}'"]])
        return f"{label} {of} the_field{number} = {number} {bracketed(options)};"

    def features(self, label: str, of: str, is_in_oneof: bool) -> list[str]:
        choose = self.rng.choice
        if of not in SCALARS:
            return [f"features.message_encoding = {choose(['DELIMITED', 'LENGTH_PREFIXED'])}"]
        if label:
            return ["features = { repeated_field_encoding: EXPANDED }"]
        presence = [f"features.field_presence = {choose(['EXPLICIT', 'LEGACY_REQUIRED'])}"]
        return [f"default = {choose(SCALARS[of])}"] + presence * (not is_in_oneof)

    def reserved(self, *names: str) -> str:
        return f"reserved {', '.join(names if self.edition else map(repr, names))};"

    def enum(self) -> str:
        name = f"E{self.next()}"
        values = [f"{name}_{n % 9} = {n} {bracketed(self.options('EnumValue'))};" for n in [0, 5, -2]]
        return self.block(f"enum {name}", "Enum", [*values, "reserved 7, 10 to max;", self.reserved("GONE")])

    def message(self, scope: str, depth: int) -> str:
        name, statements = f"M{self.next()}", []
        self.types.append(self.rng.choice(["", "v1.", f".{self.package}."]) + scope + name)
        for kind in self.rng.choices(["field", "oneof", "message", "enum"], [6, 1, depth, 1], k=5):
            if kind == "oneof":
                fields = [self.field(depth, True) for _ in range(2)]
                statements.append(self.block(f"oneof o{self.next()}", "Oneof", fields))
            elif kind == "message":
                statements.append(self.message(f"{scope}{name}.", depth - 1))
            else:
                statements.append(self.enum() if kind == "enum" else self.field(depth))
        statements.append(self.rng.choice(["", "reserved 2000, 1500 to 1600;" + self.reserved("z", "a")]))
        if self.is_proto2 and self.rng.random() < 0.3:
            of = self.rng.choice(["int32 x = 3000;", "group X = 3000 {}"])
            statements.append(f"extend {name} {{ optional {of} }} extensions 3000 to max;")
        elif self.edition and self.rng.random() < 0.3:
            statements.append(f"extend {name} {{ int32 x = 3000; }}")
            statements.append("extensions 3000 to max [verification = UNVERIFIED];")
        return self.block(f"message {name}", "Message", statements)

    def file(self) -> str:
        syntax = f"syntax = 'proto{2 if self.is_proto2 else 3}';"
        lines = [f"edition = '{self.edition}';" if self.edition else syntax, f"package {self.package};"]
        lines += [f"import {self.rng.choice(['', 'public'])} 'opt.proto';"]
        lines += ["import 'google/protobuf/timestamp.proto'; option optimize_for = CODE_SIZE;"]
        lines += [f"option {each};" for each in [*self.options("File"), "go_package = 'example.com/p'"]]
        if self.edition:
            lines += [f"import {'option' * (self.edition == 2024)} 'google/protobuf/go_features.proto';"]
            features = [*self.rng.sample(FEATURES, 2), "features.(pb.go).api_level = API_OPEN"]
            features += ["features.enforce_naming_style = STYLE_LEGACY"] * (self.edition == 2024)
            lines += [f"option {each};" for each in features]
        lines += [self.message("", 2), self.enum(), self.message("", 1)]
        method = self.block(f"rpc Call(stream {self.types[-1]}) returns (opt.Note)", "Method", [])
        return "\n".join([*lines, self.block("service S", "Service", [method])])


def bracketed(options: list[str]) -> str:
    return f"[{', '.join(options)}]" if options else ""


def protoc(folder: Path, texts: dict[str, str], *flags: str) -> Any:
    """Returns the descriptors of the texts and of what they import."""
    folder.mkdir()
    for name, text in texts.items():
        (folder / name).write_text(text)
    command = [sys.executable, "-m", "grpc_tools.protoc", "-I.", f"-I{PACKAGES}", "--include_imports"]
    command.append("--retain_options")
    done = subprocess.run([*command, "-oall.pb", *flags, *texts], cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, [line for line in done.stderr.splitlines() if "warning" not in line]
    return descriptor_pb2.FileDescriptorSet.FromString((folder / "all.pb").read_bytes()).file


def install_generators() -> list[str]:
    """Returns the flags that make protoc generate code for Go and with protobuf-es."""
    folder = servers.CACHE / "protobuf-generators-2024"
    if not (folder / "protoc-gen-go").exists():
        npm = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", str(folder)]
        subprocess.run([*npm, "@bufbuild/protoc-gen-es@2.17.0"], check=True)
        go = ["go", "install", "google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.10"]
        subprocess.run(go, env=os.environ | {"GOBIN": str(folder), "GOTOOLCHAIN": "local"}, check=True)
    plugins = [f"--plugin={folder}/protoc-gen-go", f"--plugin={folder}/node_modules/.bin/protoc-gen-es"]
    return [*plugins, "--go_out=paths=source_relative:.", "--es_out=target=js:."]


def go_bytes(literals: str) -> bytes:
    """Go's strings differ from Python's in that a hexadecimal escape is a byte, and not a letter."""
    parts = re.findall(r"\\x..|\\u.{4}|\\U.{8}|\\.|.", "".join(re.findall(r'"(.*)"', literals)))
    return b"".join(
        bytes.fromhex(part[2:]) if part.startswith("\\x") else ast.literal_eval(f'"{part}"').encode()
        for part in parts
    )


def embedded(folder: Path, original: Any) -> list[bytes]:
    """The descriptors that generated code holds."""
    stem = folder / original.name.removesuffix(".proto")
    python = Path(f"{stem}_pb2.py").read_text()
    found = [ast.literal_eval(re.findall(r"AddSerializedFile\((b'.*')\)", python)[0])]
    if Path(f"{stem}.pb.go").exists():
        go = Path(f"{stem}.pb.go").read_text().partition("_rawDesc = ")[2].partition("\n\n")[0]
        found.append(go_bytes(go))
        script = re.findall(r'fileDesc\("(.*?)"', Path(f"{stem}_pb.js").read_text())[0]
        # protobuf-es adds the imports when it loads the file.
        imports = descriptor_pb2.FileDescriptorProto(dependency=original.dependency).SerializeToString()
        found.append(base64.b64decode(script + "==") + imports)
    return found


def comparable(data: bytes, file_class: Any) -> str:
    """The text of a descriptor with its custom options, and without what only its spelling decides."""
    file = file_class.FromString(data)
    file.ClearField("name")
    text = re.sub(r"\n *options {\n *}", "", str(file))
    return re.sub(r'default_value: "(-?\d[\d.e+]*)"', lambda found: str(Fraction(found[1])), text)


def indexes(messages: Any) -> list[Any]:
    """The places of the messages that no field defines."""
    plain = [(place, each) for place, each in enumerate(messages) if re.fullmatch(r"M\d+", each.name)]
    return [(place, each.name, indexes(each.nested_type)) for place, each in plain]


def check_texts(url: str, rng: Random, is_long: bool) -> None:
    registry = Registry(url, "PROTOBUF")
    references = [registry.reference("opt.proto", OPTIONS)]
    texts = {f"f{index}.proto": Generator(rng, index).file() for index in range(100 if is_long else 24)}
    subjects = {name: registry.register(text, references) for name, text in texts.items()}
    base = {"opt.proto": registry.text(references[0]["subject"])}
    served = {name: registry.text(subject) for name, (subject, _) in subjects.items()}
    normalized = {
        name: registry.register(text, references, "?normalize=true") for name, text in texts.items()
    }
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        flags = ["--python_out=.", *(install_generators() if is_long else [])]
        originals = protoc(folder / "original", {"opt.proto": OPTIONS} | texts, *flags)
        printed = {file.name: file for file in protoc(folder / "served", base | served)}
        served = {name: registry.text(subject) for name, (subject, _) in normalized.items()}
        in_order = {file.name: file for file in protoc(folder / "normalized", base | served)}
        pool = descriptor_pool.DescriptorPool()
        for original in originals:
            pool.Add(original)
        file_type = pool.FindMessageTypeByName("google.protobuf.FileDescriptorProto")
        file_class = message_factory.GetMessageClass(file_type)
        for original in (file for file in originals if file.name in texts):
            name, (subject, schema_id) = original.name, subjects[original.name]
            expected = comparable(original.SerializeToString(), file_class)
            expect(comparable(printed[name].SerializeToString(), file_class), expected, texts[name])
            serialized = base64.b64decode(registry.text(subject, "?format=serialized"))
            expect(comparable(serialized, file_class), expected, f"the descriptor of {texts[name]}")
            expect(indexes(in_order[name].message_type), indexes(original.message_type), texts[name])
            for data in [original.SerializeToString(), *embedded(folder / "original", original)]:
                found = registry.ask(f"/subjects/{subject}", base64.b64encode(data).decode(), references)
                expect(found["id"], schema_id, f"the id of a descriptor of {texts[name]}")


def check_imports(url: str, rng: Random, is_long: bool) -> None:
    """Each message and enum at the top of Google's files can be used without a reference."""
    names = [f"google/type/{path.name}" for path in sorted(PACKAGES.glob("google/type/*.proto"))]
    known = "any api duration empty field_mask source_context struct timestamp type wrappers".split()
    names += [f"google/protobuf/{name}.proto" for name in known]
    head = "syntax = 'proto3';" + "".join(f"import '{name}';" for name in names)
    with tempfile.TemporaryDirectory() as temporary:
        files = protoc(Path(temporary) / "files", {"all.proto": head})
    types = [(f".{file.package}.{each.name}", 11) for file in files for each in file.message_type]
    types += [(f".{file.package}.{each.name}", 14) for file in files for each in file.enum_type]
    fields = "".join(f"{name} f{number} = {number};" for number, (name, _) in enumerate(types, 1))
    registry = Registry(url, "PROTOBUF")
    subject, _ = registry.register(f"{head} message All {{ {fields} }}")
    data = base64.b64decode(registry.text(subject, "?format=serialized"))
    message = descriptor_pb2.FileDescriptorProto.FromString(data).message_type[0]
    expect([(field.type_name, field.type) for field in message.field], types, "the types")
