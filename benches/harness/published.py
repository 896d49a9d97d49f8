"""Merges a run into the published table and chart. Rows that the run did not measure stay as they are."""

import re
from pathlib import Path

from harness.chart import svg
from harness.figures import LEGEND, Figures, Rows, markdown, table_rows

INTRODUCTION = f"""# Benchmark results

`scripts/bench --publish` writes this page. [Performance](../../docs/performance.md) explains the method.
{LEGEND} "limit" is the bare program, which only moves the bytes.
All values of a row come from one run:
"""


def parse_rows(text: str) -> Rows:
    lines = [line for line in text.splitlines() if line.startswith("|")]
    header, _rule, *body = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    rows: Rows = {}
    for name, *cells in body:
        if name.startswith("**"):
            of_bench = rows.setdefault(name.strip("*"), {})
        else:
            of_bench[name] = dict(zip(header[1:], cells, strict=True))
    return rows


def publish(figures: Figures, caption: str, directory: Path) -> None:
    text = (directory / "table.md").read_text()
    rows = parse_rows(text)
    runs = dict(re.findall(r"^- Run (\d+): (.*)$", text, re.MULTILINE))
    run = str(max(map(int, runs), default=0) + 1)
    runs[run] = caption
    for bench, measured in table_rows(figures).items():
        rows.setdefault(bench, {}).update({name: cells | {"run": run} for name, cells in measured.items()})
    used = {cells["run"] for of_bench in rows.values() for cells in of_bench.values()}
    captions = "".join(f"- Run {number}: {line}\n" for number, line in runs.items() if number in used)
    (directory / "table.md").write_text(f"{INTRODUCTION}\n{captions}\n{markdown(rows, aligned=False)}\n")
    (directory / "chart.svg").write_text(svg(rows, "table.md names the machine and the date of each row"))
