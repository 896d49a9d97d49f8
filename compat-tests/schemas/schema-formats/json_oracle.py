"""If the registry calls a change of a JSON Schema compatible, a validator must accept the old documents."""

import copy
import json
from random import Random
from typing import Any

from jsonschema.validators import validator_for
from registry_api import Registry

DRAFTS = {
    4: "http://json-schema.org/draft-04/schema#",
    6: "http://json-schema.org/draft-06/schema#",
    7: "http://json-schema.org/draft-07/schema#",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]
NAMES = ["a", "b", "ab", "c"]
PATTERNS = ["^a", "b$", "^.$"]
SCALARS = [None, True, False, -1, 0, 1, 2, 3, 4, 6, 0.5, 1.5, 2.5, "", "a", "b", "ab", "abc"]
FAMILIES = [
    "type enum const minimum maximum exclusiveMinimum exclusiveMaximum multipleOf",
    "type enum minLength maxLength pattern",
    "type items items prefixItems additionalItems minItems maxItems uniqueItems contains minContains "
    "maxContains unevaluatedItems",
    "type properties properties properties additionalProperties additionalProperties patternProperties "
    "required required minProperties maxProperties propertyNames dependencies dependentRequired "
    "dependentSchemas unevaluatedProperties",
]
COMBINATIONS = ["anyOf", "oneOf", "allOf", "not", "if", "then", "else"]


class Generator:
    def __init__(self, rng: Random) -> None:
        self.rng, self.draft = rng, rng.choice(list(DRAFTS))
        self.keywords = rng.choice(FAMILIES).split()

    def some(self, choices: list[Any]) -> list[Any]:
        return self.rng.sample(choices, self.rng.randint(1, 2))

    def schema(self, depth: int, is_inner: bool = False) -> Any:
        """Only the schema of an item or a property refers to another, so that no validator loops."""
        if is_inner and self.rng.random() < 0.1:
            return {"$ref": self.rng.choice(["#", "#/definitions/d"])}
        if depth == 0 or (is_inner and self.rng.random() < 0.6):
            leaves = [{}, {"type": self.rng.choice(TYPES)}, {"enum": self.some(["a", "b", 2, None])}]
            return self.rng.choice(leaves + [False] * (self.draft > 4))
        schema: dict[str, Any] = {}
        for _ in range(self.rng.randint(1, 3)):
            self.add_keyword(schema, depth)
        return schema

    def add_keyword(self, schema: dict[str, Any], depth: int) -> None:
        keyword = self.rng.choice(COMBINATIONS if self.rng.random() < 0.25 else self.keywords)
        if self.draft > 4 or not keyword.startswith("exclusive"):
            schema[keyword] = self.value(keyword, depth - 1)
        else:
            schema |= {keyword: self.rng.random() < 0.7, keyword[9:].lower(): self.rng.randint(0, 3)}
        if keyword == "if":
            schema[self.rng.choice(["then", "else"])] = self.schema(depth - 1)

    def value(self, keyword: str, depth: int) -> Any:
        rng = self.rng
        match keyword:
            case "type":
                return rng.choice([rng.choice(TYPES), self.some(TYPES)])
            case "enum":
                return self.some(SCALARS[3:]) + rng.choice([[], [None], [[]], [{"a": 2}]])
            case "const":
                return rng.choice(SCALARS)
            case "multipleOf":
                return rng.choice([0.5, 1, 2, 3, 4])
            case "pattern":
                return rng.choice(PATTERNS)
            case "uniqueItems":
                return rng.random() < 0.7
            case "required":
                return self.some(NAMES)
            case "propertyNames":
                return rng.choice([{"maxLength": 1}, {"pattern": "^a"}, {"enum": self.some(NAMES)}])
            case "properties" | "patternProperties":
                names = self.some(NAMES if keyword == "properties" else PATTERNS)
                return {name: self.schema(depth, True) for name in names}
            case "dependencies" | "dependentRequired" | "dependentSchemas":
                is_list = keyword == "dependentRequired" or (keyword == "dependencies" and rng.random() < 0.5)
                return {rng.choice(NAMES): self.some(NAMES) if is_list else self.schema(depth)}
            case "anyOf" | "oneOf" if rng.random() < 0.2:
                # A long list of constants is compared in a way of its own.
                return [{"enum": [each]} for each in rng.choices(SCALARS, k=9)] + [self.schema(depth)]
            case "anyOf" | "oneOf" | "allOf":
                return [self.schema(depth) for _ in range(rng.randint(1, 3))]
            case "not" | "if" | "then" | "else":
                return self.schema(depth)
            case _ if keyword.startswith(("min", "max", "exclusive")):
                return rng.randint(0, 3)
            case "prefixItems" | "items" if keyword != "items" or (self.draft < 2020 and rng.random() < 0.5):
                return [self.schema(depth, True) for _ in range(rng.randint(1, 2))]
            case "additionalProperties" | "unevaluatedProperties" if rng.random() < 0.5:
                return False
        return self.schema(depth, True) or {}

    def changed(self, schema: dict[str, Any]) -> dict[str, Any]:
        schema = copy.deepcopy(schema)
        for _ in range(self.rng.randint(1, 2)):
            part = self.rng.choice(parts(schema))
            keys = [key for key in part if key not in ("$schema", "definitions", "$ref")]
            action = self.rng.choice(["add", "drop", "change"]) if keys else "add"
            if action == "add":
                self.add_keyword(part, 2)
            elif action == "drop":
                del part[self.rng.choice(keys)]
            elif not (key := self.rng.choice(keys)).startswith("exclusive"):
                part[key] = self.value(key, 1)
        return schema

    def document(self, depth: int) -> Any:
        count, kind = self.rng.randint(0, 3), self.rng.choice([*self.keywords, "items", "properties"])
        if depth and "items" in kind.lower():
            return [self.document(depth - 1) for _ in range(count)]
        if depth and "properties" in kind.lower():
            return {name: self.document(depth - 1) for name in self.rng.sample(NAMES, count)}
        return self.rng.choice(SCALARS)


def parts(schema: Any) -> list[dict[str, Any]]:
    if not isinstance(schema, dict):
        return [part for each in schema for part in parts(each)] if isinstance(schema, list) else []
    found = [schema]
    for key, value in schema.items():
        if key in ("properties", "patternProperties", "definitions") or key.startswith("depend"):
            found += parts(list(value.values()))
        elif key not in ("enum", "const"):
            found += parts(value)
    return found


def check_verdicts(url: str, rng: Random, is_long: bool) -> None:
    registry = Registry(url, "JSON")
    compatible = refuted = undecided = 0
    for _ in range(1000 if is_long else 20):
        generator = Generator(rng)
        old = {"$schema": DRAFTS[generator.draft], "definitions": {"d": generator.schema(1)}}
        old |= generator.schema(3)
        subject, _ = registry.register(json.dumps(old))
        documents = {json.dumps(each): each for each in [generator.document(2) for _ in range(150)]}
        valid = list(filter(validator_for(old)(old).is_valid, documents.values()))
        for _ in range(10):
            new = generator.changed(old)
            is_valid = validator_for(new)(new).is_valid
            broken = next((json.dumps(each) for each in valid if not is_valid(each)), None)
            if registry.verdict(subject, json.dumps(new))["is_compatible"]:
                assert broken is None, f"{broken} fits {json.dumps(old)}, but not {json.dumps(new)}"
                compatible += 1
            else:
                refuted, undecided = refuted + bool(broken), undecided + (not broken)
    assert compatible > undecided and refuted, "the registry refuses too much, or the documents prove nothing"
    print(
        f"REPORT\tJSON Schema: {compatible} changes are compatible. Of the others, a document proves"
        f" {refuted} incompatible, and none was found for {undecided}"
    )
