"""Writes the published table and chart. A run replaces both whole, so that all their rows can be compared."""

from pathlib import Path

from harness.chart import svg
from harness.figures import LEGEND, Rows, markdown

INTRODUCTION = f"""# Benchmark results

`scripts/bench --publish` writes this page. [Performance](../../docs/performance.md) explains the method.
{LEGEND} "limit" is the bare program, which only moves the bytes.
"""


def publish(rows: Rows, caption: str, directory: Path) -> None:
    (directory / "table.md").write_text(f"{INTRODUCTION}\n{caption}\n\n{markdown(rows, aligned=False)}\n")
    (directory / "chart.svg").write_text(svg(rows, "table.md names the machine and the date"))
