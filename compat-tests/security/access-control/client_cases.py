"""The node of the client matrix, and the ways in which clients try to get in."""

import base64
import dataclasses
from collections.abc import Iterator
from typing import Any

from asking import ask_any
from certificates import Authority, Identity
from cluster import Struct
from identity_provider import IdentityProvider
from kdc import Kdc
from secured import AUTHORIZER, SCRAM_MECHANISMS, SecuredNode, allow, password_of, plain, scram
from transcript import KIND

SESSION_MS = 5000
PASSWORD_MECHANISMS = ("PLAIN", *SCRAM_MECHANISMS)


@dataclasses.dataclass(frozen=True)
class Case:
    name: str
    listener: str
    mechanism: str = ""
    user: str = "writer"
    password: str = password_of("writer")
    # With a delegation token, `user` is its id and `password` its HMAC.
    is_delegated: bool = False
    token: str = ""
    key: str = ""
    certificate: str = ""
    pause_ms: int = 0


class MatrixNode(SecuredNode):
    """Only User:writer has permissions, so a case passes only if the node derives the right principal."""

    def __init__(self, kdc: Kdc, provider: IdentityProvider) -> None:
        properties = {
            **AUTHORIZER,
            "delegation.token.secret.key": password_of("delegation"),
            "group.initial.rebalance.delay.ms": 0,
            "offsets.topic.num.partitions": 1,
            "sasl.kerberos.service.name": "kafka",
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/L,DEFAULT",
        }
        super().__init__(KIND, properties, scram_users=("writer", "revoked"))
        self.kdc, self.provider = kdc, provider
        self.foreign = Authority(self.directory / "foreign")
        self.node.host = "localhost"
        self.node.environment |= kdc.environment
        for flag in (kdc.jvm_flag, provider.jvm_flag):
            key, _, value = flag.removeprefix("-D").partition("=")
            self.node.system_properties[key] = value
        self._add_listeners()

    def _add_listeners(self) -> None:
        issue = self.authority.issue
        oauth = {
            key.split(".", 3)[3]: value for key, value in self.provider.listener_properties("any").items()
        }
        logins = [plain("writer", "stranger"), scram(), oauth, {"gssapi.sasl.jaas.config": self.kdc.jaas()}]
        self.listen("SASL_PLAINTEXT", "SASL_PLAINTEXT", *logins)
        self.listen("SASL_SSL", "SASL_SSL", *logins, issue("node").key_store("PKCS12"))
        self.listen("SESSIONS", "SASL_SSL", scram(), oauth, {"connections.max.reauth.ms": SESSION_MS})
        stores = issue("node").key_store("JKS") | self.authority.trust_store("JKS")
        self.listen("MUTUAL", "SSL", stores, {"ssl.client.auth": "required"})
        older = {"ssl.client.auth": "requested", "ssl.enabled.protocols": "TLSv1.2"}
        self.listen("OLDER", "SSL", self.authority.trust_store("PKCS12"), older)
        self.listen("EXPIRED", "SSL", issue("node", expired=True).key_store())
        self.listen("FOREIGN", "SSL", self.foreign.issue("node").key_store())
        self.listen("MISNAMED", "SSL", issue("node", hosts="DNS:elsewhere.test").key_store())

    def prepare_cases(self) -> list[Case]:
        allow(self, "User:writer", "matrix")
        self._revoke("revoked")
        self._start_group_coordinator()
        cases = [*self._tls_cases(), *self._password_cases(), *self._oauth_cases(), *self._delegation_cases()]
        cases += [Case(f"GSSAPI over {each}", each, "GSSAPI") for each in ("SASL_PLAINTEXT", "SASL_SSL")]
        self.wait_for_metadata()
        return cases

    def _start_group_coordinator(self) -> None:
        """KafkaJS runs without retries, so it gives up while __consumer_offsets is created or loaded."""
        ask_any([self.node], "FindCoordinator", 3, key="matrix")
        # The topic has one partition, so this answer holds for every group.
        ask_any([self.node], "OffsetFetch", 7, groupId="matrix", topics=None)

    def _tls_cases(self) -> Iterator[Case]:
        def presenting(name: str, listener: str, identity: Identity) -> Case:
            return Case(name, listener, key=str(identity.key), certificate=str(identity.certificate))

        good = self.authority.issue("Writer")
        yield presenting("mutual TLS 1.3", "MUTUAL", good)
        yield presenting("mutual TLS 1.2", "OLDER", good)
        yield presenting("certificate without permissions", "OLDER", self.authority.issue("stranger"))
        yield Case("TLS as the anonymous super user", "OLDER")
        yield Case("no client certificate", "MUTUAL")
        yield presenting("expired client certificate", "MUTUAL", self.authority.issue("writer", expired=True))
        yield presenting("foreign client certificate", "MUTUAL", self.foreign.issue("writer"))
        yield Case("expired node certificate", "EXPIRED")
        yield Case("foreign node certificate", "FOREIGN")
        yield Case("wrong host name", "MISNAMED")

    def _password_cases(self) -> Iterator[Case]:
        for mechanism in PASSWORD_MECHANISMS:
            for listener in ("SASL_PLAINTEXT", "SASL_SSL"):
                yield Case(f"{mechanism} over {listener}", listener, mechanism)
            yield Case(
                f"{mechanism} with a wrong password", "SASL_SSL", mechanism, password=password_of("wrong")
            )
        yield Case("revoked user", "SASL_PLAINTEXT", "SCRAM-SHA-256", "revoked", password_of("revoked"))
        yield Case("user without permissions", "SASL_SSL", "PLAIN", "stranger", password_of("stranger"))
        yield Case("mechanism that is not enabled", "SESSIONS", "PLAIN")
        yield Case("SCRAM beyond its session", "SESSIONS", "SCRAM-SHA-256", pause_ms=SESSION_MS + 100)

    def _oauth_cases(self) -> Iterator[Case]:
        """The Java client asks the provider for the token of `user`. The others are given `token`."""
        provider = self.provider
        for name, listener, user, token, pause_ms in (
            ("over SASL_PLAINTEXT", "SASL_PLAINTEXT", "writer", provider.token, 0),
            ("over SASL_SSL", "SASL_SSL", "writer", provider.token, 0),
            ("with an expired token", "SASL_SSL", "expired", provider.expired_token, 0),
            ("with a foreign token", "SASL_SSL", "foreign", provider.foreign_token, 0),
            ("beyond its session", "SESSIONS", "writer", provider.token, SESSION_MS + 100),
        ):
            case = Case(f"OAUTHBEARER {name}", listener, "OAUTHBEARER", user, provider.client_secret)
            yield dataclasses.replace(case, token=token(user), pause_ms=pause_ms)

    def _delegation_cases(self) -> Iterator[Case]:
        good, expired = (self._as_writer("CreateDelegationToken", maxLifetimeMs=-1) for _ in range(2))
        self._as_writer("ExpireDelegationToken", hmac=expired["hmac"], expiryTimePeriodMs=-1)
        for name, listener, mechanism, token in (
            ("delegation token over SASL_PLAINTEXT", "SASL_PLAINTEXT", "SCRAM-SHA-256", good),
            ("delegation token over SASL_SSL", "SASL_SSL", "SCRAM-SHA-512", good),
            ("expired delegation token", "SASL_SSL", "SCRAM-SHA-256", expired),
        ):
            hmac = base64.b64encode(token["hmac"]).decode()
            yield Case(name, listener, mechanism, token["tokenId"], hmac, is_delegated=True)

    def _as_writer(self, api: str, **fields: Any) -> Struct:
        with self.connect("SASL_SSL", "writer") as connection:
            answer: Struct = connection.ask(api, 2, **fields)
        assert answer["errorCode"] == 0, answer
        self.wait_for_metadata()
        return answer

    def _revoke(self, user: str) -> None:
        self.connect("SASL_PLAINTEXT", user, "SCRAM-SHA-256").close()
        answer = self.node.ask("AlterUserScramCredentials", 0, deletions=[{"name": user, "mechanism": 1}])
        assert answer["results"][0]["errorCode"] == 0, answer
