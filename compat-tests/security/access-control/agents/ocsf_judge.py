"""Reads one event a line, and fails at the first that does not pass the schema of its OCSF class."""

import functools
import json
import sys
from typing import Any

from jsonschema import Draft202012Validator
from ocsf_json_schema import OcsfJsonSchemaEmbedded, get_ocsf_schema


@functools.cache
def validator(version: str, class_uid: int, *profiles: str) -> Any:
    schema = OcsfJsonSchemaEmbedded(get_ocsf_schema(version=version))
    name = schema.lookup_class_name_from_uid(class_uid=class_uid)
    return Draft202012Validator(schema.get_class_schema(class_name=name, profiles=list(profiles)))


for line in sys.stdin:
    event = json.loads(line)
    judge = validator(
        event["metadata"]["version"], event["class_uid"], *event["metadata"].get("profiles", [])
    )
    if errors := [f"{error.json_path}: {error.message}" for error in judge.iter_errors(event)]:
        sys.exit(f"{errors} in {line}")
