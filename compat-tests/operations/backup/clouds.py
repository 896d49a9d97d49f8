"""A backup is taken, expires and is restored on a real S3 server, and on emulators of Azure and of GCS."""

import contextlib
import http.client
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlencode

from backup_tool import FOLDER, Backup
from cluster import KAVKA, uniform_cluster, wait_for
from tiering_stores import BUCKET, HOST, S3, Azure, Gcs, Store
from witness import Side


def round_trip(store: Store, scheme: str) -> None:
    with uniform_cluster(KAVKA, 1) as cluster:
        side, backup = Side(cluster.bootstrap), Backup(cluster.directory, store, scheme)
        side.create("gone")
        side.write(["gone"], 10)
        backup.take(side)
        first = store.objects().keys() - {f"{FOLDER}/kavka-backup.json"}
        assert any(key.endswith(".records") for key in first), first
        side.delete("gone")
        side.create("orders", 2)

        def has_expired() -> bool:
            side.write(["orders"], 100)
            backup.take(side, "--keep", "1s")
            # The ACLs have not changed, so their object is still needed.
            return [key.split("/")[1] for key in first & store.objects().keys()] == ["cluster"]

        wait_for("the first objects to expire", has_expired)
        backup.verify()
        backup.restore(side, "--rename", "orders=copy")
        side.expect_contents("copy", side.contents("orders"))


def on_s3() -> None:
    with S3() as store:
        round_trip(store, "s3")


def on_azure() -> None:
    with Azure() as store:
        round_trip(store, "az")


def on_gcs() -> None:
    class Relay(BaseHTTPRequestHandler):
        """The emulator lacks the PUT of the XML API, so that becomes an upload of the JSON API."""

        def relay(self) -> None:
            method, target = self.command, self.path
            if method == "PUT":
                query = {"uploadType": "media", "name": unquote(target).removeprefix(f"/{BUCKET}/")}
                if generation := self.headers["x-goog-if-generation-match"]:
                    query["ifGenerationMatch"] = generation
                method, target = "POST", f"/upload/storage/v1/b/{BUCKET}/o?{urlencode(query)}"
            with contextlib.closing(http.client.HTTPConnection(HOST, store.port)) as emulator:
                emulator.request(method, target, self.rfile.read(int(self.headers["content-length"] or 0)))
                answer = emulator.getresponse()
                body = answer.read()
            self.send_response_only(answer.status)
            self.send_header("content-length", str(len(body)))
            for name in ("etag", "last-modified"):
                self.send_header(name, answer.getheader(name, "none"))
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_HEAD = do_PUT = do_DELETE = relay

    with Gcs() as store, ThreadingHTTPServer((HOST, 0), Relay) as relay:
        store.endpoint = f"http://{HOST}:{relay.server_port}"
        threading.Thread(target=relay.serve_forever).start()
        try:
            round_trip(store, "gs")
        finally:
            relay.shutdown()
