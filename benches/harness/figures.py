"""Collects the measured values, and shows them as medians with their spread."""

import csv
import statistics
from pathlib import Path

TITLES = {"apache": "Kafka", "kavka": "kavka", "bare": "limit", "rivine": "rivine", "tansu": "tansu"}
LEGEND = "Each cell is the median (least..greatest); ▾ lower is better, ▴ higher."

# The cells of a table by bench, figure and column.
Rows = dict[str, dict[str, dict[str, str]]]


class Figures:
    def __init__(self) -> None:
        # The samples by (bench, figure, unit, "lower" or "higher" is better), then by system.
        self.values: dict[tuple[str, str, str, str], dict[str, list[float]]] = {}
        self.failures: list[str] = []
        # A peer's failure is reported, but does not fail the run.
        self.peer_failures: list[str] = []

    def add(self, bench: str, figure: str, unit: str, better: str, system: str, value: float) -> None:
        self.values.setdefault((bench, figure, unit, better), {}).setdefault(system, []).append(value)

    def write_csv(self, path: Path) -> None:
        with open(path, "w", newline="") as out:
            writer = csv.writer(out)
            writer.writerow(["bench", "figure", "unit", "better", "system", "round", "value"])
            for (bench, figure, unit, better), by_system in self.values.items():
                for system, values in by_system.items():
                    for index, value in enumerate(values, 1):
                        writer.writerow([bench, figure, unit, better, system, index, f"{value:.6g}"])


def number(value: float) -> str:
    if value == 0:
        return "0"
    if abs(value) >= 1000:
        return f"{value:,.0f}"
    if abs(value) >= 100:
        return f"{value:.0f}"
    return f"{value:.3g}"


def spread(values: list[float]) -> str:
    """The median, and in brackets the least and the greatest."""
    if len(values) == 1:
        return number(values[0])
    return f"{number(statistics.median(values))} ({number(min(values))}..{number(max(values))})"


def ratio(values: list[float], base: list[float]) -> str:
    if not values or not base or not statistics.median(base):
        return ""
    return number(statistics.median(values) / statistics.median(base))


def table_rows(figures: Figures) -> Rows:
    rows: Rows = {}
    for (bench, figure, unit, better), by_system in figures.values.items():
        apache, kavka, bare = (by_system.get(kind, []) for kind in ("apache", "kavka", "bare"))
        rows.setdefault(bench, {})[figure] = {
            "unit": f"{unit} {'▾' if better == 'lower' else '▴'}",
            "Kafka": "-",
            "kavka": "-",
            "kavka/Kafka": ratio(kavka, apache),
            "limit": "",
            "kavka/limit": ratio(kavka, bare),
        } | {TITLES[kind]: spread(values) for kind, values in by_system.items()}
    return rows


def markdown(rows: Rows) -> str:
    columns = {column: None for of_bench in rows.values() for cells in of_bench.values() for column in cells}
    lines = [["", *columns], ["---"] * (len(columns) + 1)]
    for bench, of_bench in rows.items():
        lines.append([f"**{bench}**"] + [""] * len(columns))
        lines += [[name, *(cells.get(column, "") for column in columns)] for name, cells in of_bench.items()]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join(f"| {' | '.join(map(str.ljust, line, widths, strict=True))} |" for line in lines)
