"""Avro's verdicts against those of Apache Avro, and its texts against those of Confluent's Java client."""

import json
import subprocess
from pathlib import Path
from random import Random
from typing import Any

from registry_api import Registry

import servers
from results import expect

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
DEFAULTS = dict(zip(PRIMITIVES, [None, True, -1, 2**40, 0.5, 1e21, "\u00ff", 'a"\n\x1f'], strict=True))
PROPERTIES = [
    1,
    2.0,
    1e-5,
    12345678.9,
    2**40,
    "é/\t",
    True,
    [{"z": 1, "a": 2}],
    {"z": [], "b": {"y": 1, "x": 0}},
]
DEPENDENCY = '{"type":"fixed","name":"a.Shared","size":2}'


class Generator:
    """Two generators with one seed make the same schema, but for the choices that `noise` changes."""

    def __init__(self, seed: float, noise: float, is_ornate: bool = False) -> None:
        self.seed, self.noise, self.is_ornate = seed, noise, is_ornate
        self.other = Random(f"{seed} {noise}")
        self.names = ["a.Shared"] if is_ornate else []

    def pick(self, place: str, choices: list[Any]) -> Any:
        rng = self.other if self.other.random() < self.noise else Random(f"{self.seed} {place}")
        return rng.choice(choices)

    def ornate(self, place: str, value: dict[str, Any]) -> dict[str, Any]:
        if not self.is_ornate:
            return value
        for key in ["zeta", "doc", "alpha", "size", "Beta"]:
            if self.pick(place + key, [True, False, False]):
                value.setdefault(key, self.pick(f"{place}{key}=", PROPERTIES))
        return dict(self.other.sample(list(value.items()), len(value)))

    def schema(self, place: str = "", outer: str = "", kind: str | None = None) -> Any:
        kinds = ["record", "record", "record", "array", "map", "union", "union"] if len(place) < 4 else []
        kind = kind or self.pick(place, kinds + (["enum", "fixed", "name"] + ["plain"] * 3 if place else []))
        if kind == "name" and self.names:
            return self.pick(place + "?", self.names)
        if kind in ("plain", "name"):
            word = self.pick(place + "!", PRIMITIVES)
            return self.pick(place + "{", [word, self.ornate(place, {"type": word})])
        if kind in ("array", "map"):
            key = "items" if kind == "array" else "values"
            return self.ornate(place, {"type": kind, key: self.schema(place + "i", outer)})
        if kind == "union":
            branches = ["record", "record", "enum", "array", "map"]
            chosen = [(i, k) for i, k in enumerate(branches) if self.pick(f"{place}{i}+", [0, 0, 1])]
            union = [word for word in PRIMITIVES if self.pick(place + word, [0, 0, 1])]
            if self.names and self.pick(place + "r", [0, 1]):
                union.append(self.schema(place + "n", outer, "name"))
            union += [self.schema(f"{place}{i}", outer, k) for i, k in chosen]
            # Confluent's client cannot normalize an empty union.
            return union or ["null"] * self.is_ornate
        return self.named(place, outer, kind)

    def named(self, place: str, outer: str, kind: str) -> Any:
        name = self.pick(place + "#", ["T", "T", "U"]) + place
        space = self.pick(place + ".", [outer, outer, "a", "b.c"] + [""] * self.is_ornate)
        spellings = [{"name": name, "namespace": space}] + [{"name": f"{space}.{name}"}] * bool(space)
        value = {"type": kind} | self.pick(place + "s", spellings + [{"name": name}] * (space == outer))
        self.names += [f"{space}.{name}"] if space else []
        if self.pick(place + "@", [True, False]):
            value["aliases"] = [f"U{place}x", f"T{place}", f"b.c.U{place}"]
        if kind == "fixed":
            value["size"] = self.pick(place + "z", [1, 2])
        elif kind == "enum":
            value["symbols"] = ["A"] + [each for each in "CB" if self.pick(place + each, [0, 1])]
            value |= self.pick(place + "d", [{}, {"default": "A"}])
        else:
            names = [each for each in "fgh" if self.pick(f"{place}{each}+", [0, 1, 1])]
            value["fields"] = [self.field(place + each, space) for each in names]
        return self.ornate(place, value)

    def field(self, place: str, space: str) -> Any:
        of = self.schema(place, space)
        field = {"name": self.pick(place + "$", ["x", "x", "y"]) + place, "type": of}
        if self.pick(place + "%", [True, False]):
            field["aliases"] = [each + place for each in "zyx" if each + place != field["name"]]
        first = of[0] if isinstance(of, list) and of else of
        word = first["type"] if isinstance(first, dict) else str(first)
        defaults = DEFAULTS | {"array": [], "map": {}, "enum": "A"}
        if word in defaults and self.pick(place + "=", [0, 1, 1]):
            field["default"] = defaults[word]
        if word == "map" and first["values"] == "int":
            field["default"] = {"z": 1, "a": 2}
        field |= self.pick(place + "o", [{}, {}, {"order": "ascending"}, {"order": "descending"}])
        return self.ornate(place + "F", field)


def ask_java(questions: list[tuple[str, str, str]]) -> list[str]:
    libs = servers.maven_libs("schema-formats", "schemas/schema-formats")
    # Flink's jar comes last, so that Avro's own classes win over any copies.
    jars = ":".join(sorted(map(str, libs.glob("*.jar")), key=lambda jar: "flink" in jar))
    command = ["java", *servers.QUICK_START, "-cp", jars, str(Path(__file__).with_name("AvroOracle.java"))]
    lines = "".join("\t".join(question) + "\n" for question in questions)
    return subprocess.check_output(command, input=lines, encoding="utf-8").split("\n")[:-1]


def check_texts(url: str, rng: Random, is_long: bool) -> None:
    registry = Registry(url)
    references = [registry.reference("a.Shared", DEPENDENCY)]
    texts = [json.dumps(Generator(rng.random(), 0, True).schema()) for _ in range(1000 if is_long else 40)]
    for text, answer in zip(texts, ask_java([("texts", text, DEPENDENCY) for text in texts]), strict=True):
        for query, expected in zip(["", "?normalize=true"], answer.split("\t"), strict=True):
            # The client's normalization renames a type without a namespace that lies inside of one.
            if query and '"namespace":""' in answer:
                continue
            subject, _ = registry.register(text, references, query)
            expect(registry.text(subject), expected, f"the text{query} of {text}")


def check_verdicts(url: str, rng: Random, is_long: bool) -> None:
    registry, pairs = Registry(url), []
    for _ in range(1000 if is_long else 20):
        seed = rng.random()
        writer = json.dumps(Generator(seed, 0).schema())
        pairs += [(json.dumps(Generator(seed, rng.uniform(0.01, 0.2)).schema()), writer) for _ in range(10)]
    subjects = {writer: registry.register(writer)[0] for writer in dict.fromkeys(pair[1] for pair in pairs)}
    answers = ask_java([("verdict", *pair) for pair in pairs])
    for (reader, writer), kinds in zip(pairs, answers, strict=True):
        verdict = registry.verdict(subjects[writer], reader)
        expect(verdict["is_compatible"], not kinds, f"whether {reader} reads {writer}")
        # For a missing field whose enum has a default, the library compares that enum with the record.
        messages = str(verdict.get("messages")).replace("DEFAULT_VALUE", "DEFAULT_VALUE TYPE_MISMATCH")
        for kind in kinds.split():
            assert kind in messages, f"{kind} is not in {verdict}: {reader} reads {writer}"
    print(f"REPORT\tAvro: {len(pairs)} verdicts agree, of which {answers.count('')} are compatible")
