"""The tokens and options that strimzi_oauth.py has judged. Options are named without their `oauth.`."""

import dataclasses
import json
from collections.abc import Mapping

from identity_provider import ISSUER, IdentityProvider, encode, signing_input

Options = Mapping[str, str | None]
# The recorded tokens must stay valid, so they expire in the year 2100.
FAR = 4_102_444_800
CLAIMS = {"sub": "writer", "iss": ISSUER, "typ": "Bearer", "exp": FAR}
HEADER = {"alg": "ES256", "kid": "P-256"}
USUAL: Options = {"jwks.endpoint.uri": "<provider>/jwks", "valid.issuer.uri": ISSUER}
MISSING = object()

CHANGED_CLAIMS: dict[str, list[object]] = {
    "sub": [MISSING, None, "", " writer ", "pisač", 7, True, ["writer"]],
    "iss": [MISSING, f"{ISSUER}/", [ISSUER]],
    "typ": [MISSING, "ID", "Refresh", "bearer", ["Bearer"]],
    "exp": [MISSING, None, 1_000_000_000, str(FAR), FAR + 0.5, "never", True, 1e30],
    "iat": [FAR + 1, "then"],
    "nbf": [FAR - 1],
    "scope": ["", "a b", "a a", "a  b", "a   b", "a   ", ["a", "a"]],
    "aud": ["kafka", "other", "other kafka", "other,kafka", ["other", "kafka"], ["a kafka"], [7, "kafka"], 7],
    "user": ["ann", " ann ", "", " ", None, 7, ["ann"], {"name": " ann "}, {"name": None}, {"name": 7}],
    "user.name": ["dotted"],
    "role": ["admin", "admins", "", None, True, [], ["dev"], ["dev", "admin"], ["admins"]],
}
CHANGED_HEADERS: dict[str, list[object]] = {
    "kid": [MISSING, 7, "unknown", "rsa", "encrypts", "no use", "signs", "twice"],
    "alg": [MISSING, "none", "es256", "HS256"],
    "typ": ["at+jwt", 7],
    "cty": ["JWT"],
    "crit": [["other"], []],
    "b64": [False],
    "enc": ["A128GCM"],
    "jwk": [{"kty": "EC"}],
    "x5c": ["text"],
}


def make_tokens(provider: IdentityProvider) -> dict[str, str]:
    """Also gives the provider its keys. The first word of a token's name is its group."""
    for kind in ("P-256", "P-384", "Ed25519"):
        provider.add_key(kind, kind)
    key = provider.keys["P-256"]
    provider.jwks += [
        {**key.jwk(), "kid": "encrypts", "use": "enc"},
        {**key.jwk(), "kid": "no use"},
        {**key.jwk(), "kid": "signs", "use": "sig", "key_ops": ["sign"]},
        {**key.jwk(), "kid": "twice", "use": "sig"},
        {**provider.keys["P-384"].jwk(), "kid": "twice", "use": "sig"},
        key.jwk(),
    ]

    def signed(claims: Mapping[str, object], header: Mapping[str, object] = HEADER) -> str:
        parts = ({**HEADER, **header}, {**CLAIMS, **claims})
        present = ({name: value for name, value in part.items() if value is not MISSING} for part in parts)
        return key.sign(".".join(encode(json.dumps(part).encode()) for part in present), "ES256")

    def shown(value: object) -> str:
        return "missing" if value is MISSING else repr(value)

    tokens = {"good": signed({})}
    for name, values in CHANGED_CLAIMS.items():
        tokens |= {f"{name} is {shown(value)}": signed({name: value}) for value in values}
    for name, values in CHANGED_HEADERS.items():
        group = "kid" if name == "kid" else f"header {name}"
        tokens |= {f"{group} is {shown(value)}": signed({}, {name: value}) for value in values}
    for value in (MISSING, None, "ID"):
        tokens[f"typ is {shown(value)} beside token_type"] = signed({"typ": value, "token_type": "Bearer"})
    for key_id, algorithm in (("rsa", "RS256"), ("rsa", "PS512"), ("P-384", "ES384"), ("Ed25519", "EdDSA")):
        text = signing_input({"alg": algorithm, "kid": key_id}, CLAIMS)
        tokens[f"signature {algorithm}"] = provider.keys[key_id].sign(text, algorithm)
    header, _, signature = tokens["good"].split(".")
    repeated = encode(json.dumps(CLAIMS).replace("{", '{"sub": "admin", ').encode())
    return tokens | {
        "sub is repeated": key.sign(f"{header}.{repeated}", "ES256"),
        "signature of another token": f"{signing_input(HEADER, {**CLAIMS, 'sub': 'admin'})}.{signature}",
        "signature missing": signing_input({"alg": "none"}, CLAIMS) + ".",
        "signature and all else missing": "opaque",
    }


@dataclasses.dataclass
class Case:
    """A listener with the usual options and these. It judges the good token and those of the groups."""

    options: Options
    groups: str = ""


AUDIENCE: Options = {"check.audience": "true", "client.id": "kafka"}
FALLBACK: Options = {"fallback.username.claim": "sub", "fallback.username.prefix": "client-"}
CLAIM_CHECKS = [
    "@.role",
    "!@.role",
    "@.role == 'admin'",
    "@.role != 'admin'",
    "@.role==true",
    "'admin' in @.role",
    "@.role in ['admin', 'dev']",
    "@.role anyof ['admin','other']",
    "@['role'] contains 'admin'",
    "@.role =~ /ad.*n/",
    "@.role =~ /.*/",
    "'admin' in @.role || @.sub == 'writer'",
    "@.role anyof ['admin'] || @.sub == 'writer'",
    "@.role contains 'admin' || @.sub == 'writer'",
    "@.role in ['admin'] || @.role =~ /x/ || @.sub == 'writer'",
    "!@.role || @.sub == 'other' && @.role == 'admin'",
    "(!@.role || @.role == 'admin') && @.typ",
]
LISTENERS = [
    Case({}, "sub iss typ exp iat nbf scope aud kid header signature"),
    Case({"check.access.token.type": "No"}, "typ"),
    Case({"validation.skip.type.check": "1"}, "typ"),
    Case({"check.issuer": "false"}, "iss"),
    Case({"check.issuer": "false", "valid.issuer.uri": None}, "iss"),
    Case(AUDIENCE, "aud"),
    Case({"jwks.ignore.key.use": "true"}, "kid"),
    Case({"username.claim": " user "}, "user"),
    Case({"username.claim": "user", "username.prefix": "user-", **FALLBACK}, "user sub"),
    Case({"username.claim": "user.name"}, "user user.name"),
    Case({"username.claim": "['user.name']"}, "user.name"),
    Case({"username.claim": "['user']", **FALLBACK}, "user"),
    Case({"username.claim": "['user'].['name']", **FALLBACK}, "user"),
    Case({"username.claim": "$.user.name", "force.jsonpath.username.extraction": "y", **FALLBACK}, "user"),
    Case({"username.claim": ""}),
    Case({"username.claim": "", **FALLBACK}),
    Case({"username.prefix": "user-"}),
    Case({"groups.claim": "$.user", "groups.claim.delimiter": ";"}, "user"),
    Case({"groups.claim": "$.user.*"}, "user"),
    Case({"groups.claim": "$..name"}, "user"),
    Case({"valid.token.type": "other", "userinfo.endpoint.uri": "<provider>/user", "no.such.option": "1"}),
    Case({"jwks.endpoint.uri": "<provider>/broken", "fail.fast": "false"}),
    Case({"jwks.endpoint.uri": "<provider>/guarded", "server.bearer.token": "pass"}),
    Case({"jwks.endpoint.uri": "<provider>/guarded", "client.id": "kafka", "client.secret": "pass"}),
    Case({"custom.claim.check": "@.user.name"}, "user"),
    Case({"custom.claim.check": "!@.user.name"}, "user"),
    *(Case({"custom.claim.check": check}, "role") for check in CLAIM_CHECKS),
]

OVERRIDDEN = Case({"username.claim": "iss", "username.prefix": "jaas-", "check.audience": "false"}, "aud")
PROPERTIES = {"oauth.username.prefix": "property-"}
VARIABLES = {
    "OAUTH_USERNAME_PREFIX": "variable-",
    "OAUTH_USERNAME_CLAIM": "sub",
    "oauth.username.claim": "typ",
    "OAUTH_CHECK_AUDIENCE": "true",
    "oauth.client.id": "kafka",
}

# The first option of each is the one that kavka's message names.
FAULTS: list[Options] = [
    {"jwks.endpoint.uri": None},
    {"jwks.endpoint.uri": "<provider>/guarded"},
    {"jwks.endpoint.uri": "<provider>/jwks", "ssl.endpoint.identification.algorithm": ""},
    {"valid.issuer.uri": None},
    {"introspection.endpoint.uri": "<provider>/introspect"},
    {"access.token.is.jwt": "false"},
    {"client.id": None, "check.audience": "true"},
    {"check.audience": "on", "client.id": "kafka"},
    {"check.access.token.type": "true", "validation.skip.type.check": "false"},
    {"fallback.username.claim": "sub"},
    {"jwks.expiry.seconds": "359"},
    {"custom.claim.check": ""},
    {"client.id": "kafka", "server.bearer.token": "pass"},
]

CLIENT: Options = {"token.endpoint.uri": "<provider>/token", "client.id": "a tool"}
LOGINS: list[Options] = [
    {"client.secret": "p+ss:word~*", "scope": "a b", "audience": "kafka", "sasl.extension.pool": "1"},
    {"client.secret": "pass", "client.credentials.grant.type": "other", "client.assertion": "unused"},
    {"refresh.token": "r&t", "password.grant.username": "unused", "password.grant.password": "unused"},
    {"refresh.token": "rt", "client.secret": "pass"},
    {"password.grant.username": "ann", "password.grant.password": "p=ss"},
    {"client.assertion": "signed"},
    {"client.assertion": "signed", "client.assertion.type": "saml", "access.token.is.jwt": "false"},
]
