"""A client of the console without a browser, which can also send what a browser would not."""

import contextlib
import dataclasses
import html.parser
import http.client
import os
import re
import ssl
import subprocess
import urllib.parse
from collections.abc import Iterator, Mapping

import servers
from cluster import Node, wait_for
from secured import password_of

Fields = Mapping[str, object] | list[tuple[str, str]]


def link(page: str, /, **query: object) -> str:
    return f"{page}?{urllib.parse.urlencode(query)}" if query else page


@dataclasses.dataclass
class Form:
    action: str
    fields: list[tuple[str, str]]


class Answer(html.parser.HTMLParser):
    """A response, with the text, the links, the rows of tables and the POST forms of its page."""

    def __init__(self, response: http.client.HTTPResponse) -> None:
        super().__init__()
        self.status, self.headers, self.body = response.status, response.headers, response.read()
        self.text = ""
        self.links: list[str] = []
        self.forms: list[Form] = []
        self.rows: list[list[str]] = []
        self._is_in_cell = False
        self.feed(self.body.decode(errors="replace"))

    def handle_data(self, data: str) -> None:
        self.text += data
        if self._is_in_cell:
            self.rows[-1][-1] += data

    def handle_endtag(self, tag: str) -> None:
        self._is_in_cell &= tag != "td"
        if tag == "thead":
            self.rows.pop()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = {name: value or "" for name, value in attrs}
        if tag == "a" and "href" in values:
            self.links.append(re.sub(r"(?<=.)#.*", "", values["href"].removeprefix("./")))
        if tag == "tr":
            self.rows.append([])
        if tag == "td":
            self.rows[-1].append("")
            self._is_in_cell = True
        if tag == "form":
            self.forms.append(
                Form(values["action"].removeprefix("./") * (values.get("method") == "post"), [])
            )
        if tag == "input" and values.get("type") == "hidden":
            self.forms[-1].fields.append((values["name"], values["value"]))

    @property
    def changes(self) -> list[Form]:
        return [form for form in self.forms if form.action not in ("", "logout")]

    def column(self, index: int) -> list[str]:
        return [row[index] for row in self.rows]

    def says(self, text: str, status: int = 200) -> Answer:
        assert self.status == status and text in self.text, (
            f"{self.status}, not {status} {text!r}: {self.text}"
        )
        return self


class Visitor:
    """It keeps its cookie. `source` is its own address, which must be one of loopback."""

    def __init__(self, url: str, source: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> None:
        self.url, self.source, self.tls = urllib.parse.urlsplit(url), source, tls
        self.headers = {"Origin": f"{self.url.scheme}://{self.url.netloc}"}

    def send(self, page: str, form: Fields | None = None, **headers: str | None) -> Answer:
        """A header whose value is None is left out."""
        address = (self.source, 0)
        connection = (
            http.client.HTTPSConnection("127.0.0.1", self.url.port, source_address=address, context=self.tls)
            if self.url.scheme == "https"
            else http.client.HTTPConnection("127.0.0.1", self.url.port, source_address=address)
        )
        given = {
            "Host": self.url.netloc,
            **self.headers,
            **{k.replace("_", "-"): v for k, v in headers.items()},
        }
        sent = {name: value for name, value in given.items() if value is not None}
        with contextlib.closing(connection):
            body = None if form is None else urllib.parse.urlencode(form)
            connection.request("GET" if form is None else "POST", self.url.path + page, body, sent)
            answer = Answer(connection.getresponse())
        if cookie := answer.headers["Set-Cookie"]:
            self.headers["Cookie"] = cookie.split(";")[0]
        return answer

    def get(self, page: str, /, **query: object) -> Answer:
        return self.send(link(page, **query))

    def log_in(self, user: str, mechanism: str = "") -> Visitor:
        self.send("login", {"user": user, "password": password_of(user), "mechanism": mechanism}).says(
            "", 303
        )
        return self

    def submit(self, form: Form, **fields: object) -> Answer:
        """Sends a form of a page, and follows it to the page that tells the outcome."""
        answer = self.send(form.action, form.fields + [(key, str(value)) for key, value in fields.items()])
        return self.send(answer.headers["Location"].removeprefix("./")) if answer.status == 303 else answer


def serve_console(node: Node, address: str = "127.0.0.1", **settings: object) -> None:
    node.properties["kavka.console.listener"] = f"{address}:{servers.free_ports(1)[0]}"
    node.properties |= {f"kavka.console.{key.replace('_', '.')}": value for key, value in settings.items()}


def url_of(node: Node) -> str:
    return wait_for("the console", lambda: re.search(r"The console is at (\S+)", node.log()))[1]


@contextlib.contextmanager
def own_console(*arguments: object) -> Iterator[str]:
    """Runs `kavka console`, and gives the address that it prints."""
    command = [str(servers.kavka_binary()), "console", *map(str, arguments)]
    environment = os.environ | {"KAFKA_OPTS": ""}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            assert process.stdout
            line = process.stdout.readline()
            assert line.startswith("The console is at "), line
            yield line.split()[-1]
        finally:
            process.terminate()
    assert process.returncode == 0, f"the console ended with {process.returncode}"
