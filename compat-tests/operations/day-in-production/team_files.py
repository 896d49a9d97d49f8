"""The teams' files, from which the cluster gets all that it has. A plain cluster gets only their topics."""

import re
import shutil
import subprocess
from pathlib import Path

from cluster import wait_for
from results import expect
from sites import SecuredSite, Site

USERS = ("shop-app", "billing-app", "shipping-app")
CHECKED_TOPICS = ("shop-orders", "shop-clicks", "billing-invoices", "billing-reports")
SCHEMA = '{"type": "object", "properties": {"id": {"type": "string"}}, "required": ["id"]}'


class TeamFiles:
    def __init__(self, site: Site) -> None:
        self._site, self._folder = site, site.machines.home / "teams"
        shutil.copytree(Path(__file__).with_name("teams"), self._folder)
        self._sections = [] if isinstance(site, SecuredSite) else ["--only", "topics"]

    def set_up(self) -> None:
        site = self._site
        if not isinstance(site, SecuredSite):
            shop = self._folder / "shop.yaml"
            shop.write_text(re.sub(r".*(remote\.storage\.enable|local\.retention).*\n", "", shop.read_text()))
            self.apply()
            return
        for user in USERS:
            site.run("init", "--user", user, site.name)
        self.apply()
        schema = self._folder / "order.json"
        schema.write_text(SCHEMA)
        wait_for("the registry", lambda: site.schemas("list", check=False).returncode == 0, pause_max=1)
        for topic in CHECKED_TOPICS:
            site.schemas("register", f"{topic}-value", schema)

    def _apply(self, *flags: str) -> subprocess.CompletedProcess[str]:
        files = sorted(self._folder.glob("*.yaml"))
        return self._site.kavka("apply", *files, *self._sections, *flags, check=False)

    def apply(self, *flags: str) -> None:
        done = self._apply("--execute", *flags)
        assert done.returncode == 0, f"`apply` has exited with {done.returncode}: {done.stderr}"

    def change(self, *edits: tuple[str, str, str]) -> None:
        """Each edit has a team, a text in its file, and the new text."""
        for team, old, new in edits:
            file = self._folder / f"{team}.yaml"
            expect(file.read_text().count(old), 1, f"how often {file.name} has `{old}`")
            file.write_text(file.read_text().replace(old, new))
        expect(self._apply("--check").returncode, 2, "the exit code of `apply --check` after an edit")
        self.apply()

    def expect_no_drift(self) -> None:
        done = self._apply("--check")
        assert done.returncode == 0, (
            f"`apply --check` exits with {done.returncode}: {done.stdout}{done.stderr}"
        )
