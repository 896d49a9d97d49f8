"""With any features of an edition, the tools must write and read the records that Google's library does."""

import base64
import itertools
import json
import subprocess
import tempfile
from pathlib import Path
from random import Random
from typing import Any

from google.protobuf import descriptor_pool, json_format, message_factory
from protobuf_oracle import FEATURES, protoc
from registry_api import Registry

import servers
from results import expect, unique

BODY = """
message Row {
  int32 plain = 1; string shown = 2 [features.field_presence = EXPLICIT];
  bool hidden = 3 [features.field_presence = IMPLICIT];
  sint32 needed = 4 [features.field_presence = LEGACY_REQUIRED];
  repeated fixed32 list = 5; repeated Shut packed = 6 [features.repeated_field_encoding = PACKED];
  Part part = 7; repeated Part parts = 8 [features.message_encoding = DELIMITED];
  Part sized = 9 [features.message_encoding = LENGTH_PREFIXED]; map<string, Part> named = 10;
  oneof by { Shut shut = 11; Part other = 12; } Open open = 13; map<int32, Shut> states = 14;
  message Part { int32 n = 1; } extensions 100;
}
extend Row { int32 more = 100; }
enum Open { NONE = 0; } enum Shut { option features.enum_type = CLOSED; OFF = 0; ON = 1; }
"""
VALUES: dict[str, Any] = {
    **{"plain": 0, "shown": "", "hidden": False, "list": [0, 1], "packed": ["ON", 0], "part": {"n": 0}},
    **{"parts": [{}, {"n": 1}], "sized": {}, "named": {"a": {"n": 2}}, "shut": "OFF", "open": 9, "[more]": 0},
}
# The fields `packed`, `shut` and `states` with a number that their enum lacks.
STRAYS = bytes.fromhex("32020901 5809 720408011009")


def check_file(bootstrap: str, url: str, rng: Random, text: str) -> None:
    pool, topic = descriptor_pool.DescriptorPool(), unique("rows")
    with tempfile.TemporaryDirectory() as temporary:
        (file,) = protoc(Path(temporary) / "files", {"row.proto": text})
    pool.Add(file)
    row = message_factory.GetMessageClass(pool.FindMessageTypeByName("Row"))
    descriptor = base64.b64encode(file.SerializeToString()).decode()
    subject, schema_id = Registry(url, "PROTOBUF").register(rng.choice([text, descriptor]))
    prefix = b"\0" + schema_id.to_bytes(4, "big") + b"\0"

    def tool(*words: str, lines: Any = ()) -> list[Any]:
        command = [servers.kavka_binary(), *words, "--bootstrap-server", bootstrap, "--topic", topic]
        given = "".join(json.dumps(line) + "\n" for line in lines)
        done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return [json.loads(line)["value"] for line in done.stdout.splitlines() if line.startswith("{")]

    documents = [dict(rng.sample(list(VALUES.items()), 7), needed=0) for _ in range(10)]
    records = [json_format.ParseDict(each, row()).SerializeToString() for each in documents]
    records.append(records[0] + STRAYS)
    tool("console-producer", "--value-schema", subject, "--schema-registry", url, lines=documents)
    stray = {"value": {"base64": base64.b64encode(prefix + records[-1]).decode()}}
    tool("console-producer", "--input", "json", lines=[stray])
    written = [base64.b64decode(each["base64"]) for each in tool("search", "--output", "json")]
    expect(written, [prefix + record for record in records], f"the bytes with {text}")
    shown = tool("search", "--output", "json", "--schema-registry", url)
    assert shown[-1]["data"].pop("@unknown")
    for value, record in zip(shown, records, strict=True):
        read = json_format.MessageToDict(row.FromString(record), always_print_fields_with_no_presence=True)
        expect(value["data"], read, f"a record of {text}")


def check_records(bootstrap: str, url: str, rng: Random, is_long: bool) -> None:
    for options in itertools.product(*(["", f"option {each};"] for each in FEATURES[:3])):
        # With implicit presence, protoc allows no closed enum in a map.
        body = BODY.replace("Shut>", "Open>") if options[0] else BODY
        check_file(bootstrap, url, rng, f"edition = '{rng.choice([2023, 2024])}'; {''.join(options)} {body}")
