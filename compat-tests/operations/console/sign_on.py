"""Single sign-on in Chromium, at npm's oidc-provider, which demands PKCE and takes a refresh token once."""

import contextlib
import dataclasses
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import Browser, Page, expect

import results
import servers
from chromium import SCREENSHOTS, chromium
from cluster import KAVKA, KINDS, TEST_PROPERTIES, Cluster, Kind, Node, wait_for
from secured import AUTHORIZER, jaas
from web import own_console

PACKAGE = "oidc-provider@9.17.0"
SECRET = "hush: 100% +secret"
CLASSES = "org.apache.kafka.common.security.oauthbearer.OAuthBearer"
# Without these the provider gives no refresh token, and an opaque access token.
PARAMETERS = "prompt=consent&resource=urn:kafka"
BUTTON = "Log in with single sign-on"


@dataclasses.dataclass
class Provider:
    url: str
    folder: Path
    # The address of the one console that it knows.
    console: str

    @property
    def certificate(self) -> Path:
        return self.folder / "certificate.pem"

    def tokens(self, grant: str = "") -> list[list[str]]:
        lines = (self.folder / "log").read_text().splitlines()
        return [line.split()[2:] for line in lines if line.startswith(f"issued {grant}")]


@contextlib.contextmanager
def identity_provider() -> Iterator[Provider]:
    """It has https and the console has not, so the browser takes them for different sites."""
    directory = servers.CACHE / "console-provider"
    directory.mkdir(exist_ok=True)
    script = shutil.copy(Path(__file__).with_name("provider.mjs"), directory)
    install = f"npm install --silent --no-audit --no-fund --ignore-scripts --prefix . {PACKAGE}"
    subprocess.run(install.split(), cwd=directory, check=True)
    port, console_port = servers.free_ports(2)
    with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("w") as log:
        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out certificate.pem"
        request += " -subj /CN=provider -addext subjectAltName=IP:127.0.0.1"
        subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)
        provider = Provider(f"https://127.0.0.1:{port}", Path(folder), f"http://127.0.0.1:{console_port}/")
        command = ["node", str(script), str(port), folder, f"{provider.console}oidc-callback"]
        with subprocess.Popen(command, stdout=log, stderr=log) as process:
            try:
                wait_for("the provider", lambda: "listening" in Path(log.name).read_text())
                yield provider
            finally:
                process.terminate()


def tool(node: Node, words: str) -> str:
    command = [str(servers.kavka_binary()), *words.split(), "--bootstrap-server", node.address]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@contextlib.contextmanager
def broker(provider: Provider, kind: Kind, more: dict[str, object]) -> Iterator[Node]:
    """Its principal is a mail address."""
    keys, prefix = f"{provider.url}/jwks", "listener.name.users.oauthbearer.sasl"
    options = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(provider.certificate)}
    node = Node(1, kind, other_ports={"USERS": servers.free_ports(1)[0]})
    node.system_properties["org.apache.kafka.sasl.oauthbearer.allowed.urls"] = keys
    node.properties = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        f"{prefix}.jaas.config": jaas(f"{CLASSES}LoginModule", unsecuredLoginStringClaim_sub="x", **options),
        f"{prefix}.server.callback.handler.class": f"{CLASSES}ValidatorCallbackHandler",
        "sasl.oauthbearer.jwks.endpoint.url": keys,
        "sasl.oauthbearer.expected.issuer": provider.url,
        "sasl.oauthbearer.expected.audience": "kafka",
        "sasl.oauthbearer.sub.claim.name": "email",
        **more,
    }
    with Cluster([node], properties={**TEST_PROPERTIES, **AUTHORIZER}):
        for user in ("ada", "bob"):
            allow = f"acls --add --allow-principal User:{user}@example.com --operation"
            tool(node, f"{allow} All --topic {user}- --resource-pattern-type prefixed")
            tool(node, f"{allow} Describe --cluster")
            tool(node, f"topics --create --topic {user}-orders")
        yield node


def sees(page: Page, text: str, picture: str = "") -> None:
    expect(page.locator("main")).to_contain_text(text)
    if SCREENSHOTS and picture:
        page.screenshot(path=Path(SCREENSHOTS) / f"sign-on-{picture}.png", caret="initial")


def log_in(browser: Browser, provider: Provider, user: str, refusal: str = "") -> Page:
    page = browser.new_page(ignore_https_errors=True)
    page.goto(f"{provider.console}topics")
    sees(page, BUTTON, "login")
    page.get_by_role("link", name=BUTTON).click()
    page.fill("[name=login]", user)
    page.fill("[name=password]", "any")
    page.get_by_role("button", name="Sign-in").click()
    with page.expect_request(lambda it: "/oidc-callback?" in it.url) as callback:
        page.get_by_role("button", name="Continue").click()
    sees(page, refusal or f"{user}-orders", "refused" if refusal else "topics")
    assert callback.value.header_value("sec-fetch-site") == "cross-site"
    return page


def acts_under_own_acls(page: Page, provider: Provider) -> None:
    expect(page.locator("main")).not_to_contain_text("bob-orders")
    for topic, outcome in [("bob-new", "lacks a permission"), ("ada-new", "was created")]:
        page.goto(f"{provider.console}topic-create")
        page.fill("[name=name]", topic)
        page.locator("main button.primary").click()
        sees(page, outcome, topic)


def reloaded(page: Page) -> str:
    page.wait_for_timeout(300)
    page.reload()
    return str(page.locator("main").inner_text())


def console_of_node(provider: Provider) -> dict[str, object]:
    return {
        "kavka.console.listener": provider.console,
        "kavka.console.oidc.issuer.url": provider.url,
        "kavka.console.oidc.client.id": "console",
        "kavka.console.oidc.client.secret": SECRET,
        "kavka.console.oidc.truststore.location": provider.certificate,
    }


def id_token_serves_where_the_access_token_is_opaque() -> None:
    with identity_provider() as provider, chromium() as browser:
        with broker(provider, KAVKA, console_of_node(provider)):
            log_in(browser, provider, "ada", refusal="opaque")
        settings = console_of_node(provider) | {
            "kavka.console.oidc.token": "id",
            "kavka.console.oidc.scope": "email,offline_access",
            "kavka.console.oidc.login.parameters": "prompt=consent",
            "kavka.console.oidc.client.auth.method": "client_secret_post",
            "listener.name.users.kavka.oauthbearer.id.tokens.enable": "true",
            "sasl.oauthbearer.expected.audience": "console",
        }
        with broker(provider, KAVKA, settings) as node:
            ada = log_in(browser, provider, "ada")
            expect(ada.locator(".user")).to_have_text("ada@example.com")
            acts_under_own_acls(ada, provider)
            ada.goto(f"{provider.console}topics")
            wait_for("renewals", lambda: "ada-new" in reloaded(ada) and provider.tokens("refresh_token")[1:])
            log_in(browser, provider, "bob", refusal="The brokers refused")
            assert "email_verified" in node.log()


def users_of_a_node_sign_on_and_the_trail_names_them() -> None:
    with identity_provider() as provider, chromium() as browser:
        trail = provider.folder / "audit"
        settings = console_of_node(provider) | {
            "kavka.audit.file": trail,
            "kavka.console.oidc.scope": "kafka,offline_access",
            "kavka.console.oidc.login.parameters": PARAMETERS,
        }
        with broker(provider, KAVKA, settings) as node:
            ada, bob = (log_in(browser, provider, user) for user in ("ada", "bob"))
            expect(ada.locator(".user")).to_have_text("ada@example.com")
            acts_under_own_acls(ada, provider)

            def events() -> list[str]:
                return trail.read_text().splitlines()

            creation = wait_for("the event", lambda: [it for it in events() if "ada-new" in it])
            assert all("ada@example.com" in it for it in creation), creation
            ada.goto(f"{provider.console}topics")
            wait_for("renewals", lambda: "ada-new" in reloaded(ada) and provider.tokens("refresh_token")[2:])
            seen = f"{ada.content()} {ada.context.cookies()}"
            (provider.folder / "disabled-ada").touch()
            wait_for("the end of the session", lambda: BUTTON in reloaded(ada))
            sees(ada, BUTTON, "ended")
            assert "bob-orders" in reloaded(bob) and "invalid_grant" in node.log()
            bob.get_by_role("button", name="Log out").click()
            sees(bob, BUTTON)
            seen += f"{node.log()} {events()}"
            assert not [it for tokens in provider.tokens() for it in [SECRET, *tokens] if it in seen]


def sign_on_outside_of(kind: Kind, client: str) -> None:
    with identity_provider() as provider, broker(provider, kind, {}) as node, chromium() as browser:
        (provider.folder / "secret").write_text(f"{SECRET}\n")
        flags = [
            f"--bootstrap-server={node.host}:{node.other_ports['USERS']}",
            "--command-property=security.protocol=SASL_PLAINTEXT",
            f"--listen={provider.console}",
            f"--oidc-issuer-url={provider.url}",
            f"--oidc-client-id={client}",
            "--oidc-scope=kafka,offline_access",
            f"--oidc-login-parameters={PARAMETERS}",
            # Behind a proxy, the browser may be on any machine.
            f"--proxy-url={provider.console}",
            "--allow-insecure",
            *[f"--oidc-client-secret-file={provider.folder}/secret"] * (client != "public"),
        ]
        with own_console(*flags):
            page = browser.new_page()
            page.goto(f"{provider.console}oidc-login")
            sees(page, "certificate", "untrusted")
        with own_console(*flags, f"--oidc-truststore={provider.certificate}"):
            ada = log_in(browser, provider, "ada")
            expect(ada.locator(".user")).to_have_text("ada@example.com" if kind == KAVKA else "ada")
            acts_under_own_acls(ada, provider)
            ada.goto(f"{provider.console}topics")
            tool(node, "acls --add --deny-principal User:ada@example.com --deny-host 192.0.2.1 --topic a")
            wait_for("the refusal", lambda: "names a host" in reloaded(ada))


def own_console_signs_on_as_a_public_client() -> None:
    sign_on_outside_of(KAVKA, "public")


def own_console_signs_on_to_apache_kafka() -> None:
    sign_on_outside_of(KINDS["apache"], "console")


def run() -> None:
    tests = [
        users_of_a_node_sign_on_and_the_trail_names_them,
        id_token_serves_where_the_access_token_is_opaque,
        own_console_signs_on_as_a_public_client,
    ]
    for test in tests + [own_console_signs_on_to_apache_kafka] * bool(servers.apache_libs()):
        results.check("single sign-on", test.__name__.replace("_", " "), test)
