"""Writes the published table and chart. A run replaces both whole, so that all their rows can be compared."""

import re
from collections.abc import Sequence
from pathlib import Path

from harness.chart import svg
from harness.figures import LEGEND, Rows, markdown

# `scale` is last, because ext4 is slow to create files after its deletions.
BENCHES = ("production", "startup", "produce", "fetch", "tiered", "cluster", "guards", "share", "scale")
ROUNDS = 3
# To keep the table short, it omits these figures of a bench. Other rows say much the same.
OMITTED = {
    "startup": r"^start: CPU|proportional",
    "tiered": r"^S3.*CPU",
    "scale": r"^(creating|stopping|starting|deleting) 10,000 |: end to end p99",
}

INTRODUCTION = f"""# Benchmark results

`scripts/bench --publish` writes this page.
[Performance](../../docs/reference/broker/performance.md) explains the method.
{LEGEND} "limit" is the bare program, which only moves the bytes.
"""


def is_shown(bench: str, figure: str) -> bool:
    return bench not in OMITTED or not re.search(OMITTED[bench], figure)


def publish(rows: Rows, caption: str, remarks: Sequence[str], directory: Path) -> None:
    shown = {
        bench: {figure: cells for figure, cells in of_bench.items() if is_shown(bench, figure)}
        for bench, of_bench in rows.items()
    }
    paragraphs = [INTRODUCTION.rstrip(), caption, *remarks, markdown(shown, aligned=False)]
    (directory / "table.md").write_text("\n\n".join(paragraphs) + "\n")
    (directory / "chart.svg").write_text(svg(shown, "table.md names the machine and the date"))
