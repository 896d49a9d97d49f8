"""How a node gets to its store: the certificates that it trusts, its proxies, and its options for HTTP."""

import threading
from collections.abc import Mapping

from certificates import Authority, Identity
from isolation import folder
from mocks import KEYS, S3_URL, Answer, Bucket, Proxy, Request, at, log_after_tiering, refusal
from real_stores import check_failed_copies_cost_nothing, one_node
from results import expect
from tiering_stores import jvm_trusting, self_signed

# Only a proxy knows the second host.
NEAR, FAR = "store.test", "far.test"
HOSTS = f"DNS:{NEAR},DNS:{FAR}"
AUTHORITY = Authority(folder() / "authority")
ISSUED, STRANGER = AUTHORITY.issue("store", HOSTS), self_signed(folder(), HOSTS)
TRUSTED = {"SSL_CERT_FILE": str(AUTHORITY.certificate)}


def tier_to(bucket: Bucket, variables: Mapping[str, str], jvm: str = "", host: str = NEAR) -> str:
    return log_after_tiering({**KEYS, **at(bucket.url(host)), **variables}, jvm=jvm)


def jvm_proxy(proxy: Proxy, scheme: str = "https") -> str:
    return f"-D{scheme}.proxyHost=127.0.0.1 -D{scheme}.proxyPort={proxy.server_port}"


def check_not_trusted(identity: Identity, variables: Mapping[str, str], reason: str) -> None:
    bucket = Bucket(identity)
    with one_node(S3_URL, {**KEYS, **at(bucket.url(NEAR)), **variables}) as cluster:
        check_failed_copies_cost_nothing(cluster, reason)
    assert not bucket.requests


def self_signed_certificate_is_trusted_from_a_folder() -> None:
    trusted = folder()
    (trusted / "store.pem").write_text(STRANGER.certificate.read_text())
    tier_to(Bucket(STRANGER), {"SSL_CERT_DIR": str(trusted)})


def trust_store_of_the_jvm_adds_to_the_roots() -> None:
    tier_to(Bucket(ISSUED), {}, jvm_trusting(AUTHORITY.certificate))
    tier_to(Bucket(ISSUED), TRUSTED, jvm_trusting(STRANGER.certificate))
    assert "/absent.jks" in tier_to(Bucket(ISSUED), TRUSTED, "-Djavax.net.ssl.trustStore=/absent.jks")


def stranger_is_refused_unless_the_check_is_switched_off() -> None:
    check_not_trusted(STRANGER, TRUSTED, "not in the trust store; a store is checked by SSL_CERT_FILE")
    tier_to(Bucket(STRANGER), {"AWS_ALLOW_INVALID_CERTIFICATES": "yes"})
    unchecked = {**S3_URL, "rsm.config.storage.aws.certificate.check.enabled": "false"}
    log_after_tiering(KEYS | at(Bucket(STRANGER).url()), unchecked)


def expired_certificate_is_refused() -> None:
    check_not_trusted(AUTHORITY.issue("expired", HOSTS, expired=True), TRUSTED, "is valid only from")


def certificate_for_another_host_is_refused() -> None:
    identity = self_signed(folder(), f"DNS:{FAR}")
    check_not_trusted(identity, {"SSL_CERT_FILE": str(identity.certificate)}, "is not for the host")


def authority_signs_only_the_names_that_it_is_limited_to() -> None:
    ours, other = Authority(folder() / "ours", "test"), Authority(folder() / "other", "corp.example")
    tier_to(Bucket(ours.issue("store", HOSTS)), {"SSL_CERT_FILE": str(ours.certificate)})
    trusted = {"SSL_CERT_FILE": str(other.certificate)}
    check_not_trusted(other.issue("store", HOSTS), trusted, "not in the trust store")


def roots_of_the_system_can_be_switched_off() -> None:
    check_not_trusted(ISSUED, TRUSTED | {"AWS_DISABLE_SYSTEM_CERTIFICATES": "true"}, "not in the trust store")


def proxy_of_the_jvm_is_used() -> None:
    for scheme, identity, host in [("https", ISSUED, NEAR), ("http", None, FAR)]:
        bucket = Bucket(identity)
        proxy = Proxy({host: bucket})
        login = f"-D{scheme}.proxyUser=user -D{scheme}.proxyPassword=word"
        tier_to(bucket, TRUSTED, f"{jvm_proxy(proxy, scheme)} {login}", host)
        expect(proxy.requests[0].headers["proxy-authorization"], "Basic dXNlcjp3b3Jk")


def proxy_of_the_jvm_does_not_cut_off_a_store_that_is_reached_directly() -> None:
    proxy = Proxy({})
    tier_to(Bucket(ISSUED), TRUSTED, f"{jvm_proxy(proxy)} -Dhttp.nonProxyHosts=*.test")
    tier_to(Bucket(), {}, jvm_proxy(proxy, "http"))
    assert not proxy.requests
    tier_to(Bucket(ISSUED), TRUSTED, jvm_proxy(proxy))
    expect(len(proxy.requests), 1, "the requests to the proxy that refuses")


def bucket_that_denies_the_proxy_of_the_jvm_is_reached_directly() -> None:
    from_outside = Bucket(ISSUED)
    from_outside.path_style_refusal = from_outside.host_style_refusal = refusal(403, "AccessDenied")
    tier_to(Bucket(ISSUED), TRUSTED, jvm_proxy(Proxy({NEAR: from_outside})))
    expect(len(from_outside.requests), 1, "the requests through the proxy")


def proxy_of_the_variables_wins_over_that_of_the_jvm() -> None:
    bucket, unused = Bucket(ISSUED), Proxy({})
    url = Proxy({FAR: bucket}).url()
    tier_to(bucket, TRUSTED | {"https_proxy": url}, jvm_proxy(unused), FAR)
    own = {"AWS_PROXY_URL": url, "AWS_PROXY_CA_CERTIFICATE": AUTHORITY.certificate.read_text()}
    tier_to(bucket, own | {"HTTPS_PROXY": unused.url()}, jvm_proxy(unused), FAR)
    tier_to(bucket, TRUSTED | {"ALL_PROXY": unused.url(), "NO_PROXY": ".test"}, jvm_proxy(unused))
    assert not unused.requests


class StallingOnce(Bucket):
    def answer(self, request: Request) -> Answer:
        if request is self.requests[0]:
            threading.Event().wait()
        return super().answer(request)


def options_for_http_apply() -> None:
    bucket = StallingOnce()
    tier_to(bucket, {"AWS_READ_TIMEOUT": "1s 500ms", "AWS_USER_AGENT": "mine"}, host="127.0.0.1")
    expect({request.headers["user-agent"] for request in bucket.requests}, {"mine"})


TESTS = [
    self_signed_certificate_is_trusted_from_a_folder,
    trust_store_of_the_jvm_adds_to_the_roots,
    stranger_is_refused_unless_the_check_is_switched_off,
    expired_certificate_is_refused,
    certificate_for_another_host_is_refused,
    authority_signs_only_the_names_that_it_is_limited_to,
    roots_of_the_system_can_be_switched_off,
    proxy_of_the_jvm_is_used,
    proxy_of_the_jvm_does_not_cut_off_a_store_that_is_reached_directly,
    bucket_that_denies_the_proxy_of_the_jvm_is_reached_directly,
    proxy_of_the_variables_wins_over_that_of_the_jvm,
    options_for_http_apply,
]
