"""Shows that the checker passes a sound history, and finds each fault that is planted in it."""

from results import expect
from share_history import ShareHistory

SOUND = [
    "produced 0 0",
    "produced 0 1",
    "produced 0 2",
    "produced 0 3",
    "delivered 0 0 ACCEPT 0",
    "delivered 0 1 REJECT 0",
    "delivered 0 2 RELEASE 0",
    "delivered 0 3 RELEASE 0",
    "confirmed 0 0 ACCEPT",
    "confirmed 0 1 REJECT",
    "confirmed 0 2 RELEASE",
    # This delivery may have waited in its client since before the acceptance.
    "delivered 0 0 ACCEPT 8",
    "delivered 0 2 ACCEPT 11",
    "letter 0 1",
    "letter 0 3",
]


def faults(lines: list[str]) -> list[str]:
    history = ShareHistory()
    for line in lines:
        history.add(line)
    return history.repeats() + history.debts()


def without(line: str) -> list[str]:
    return [each for each in SOUND if each != line]


def are_found() -> None:
    expect(faults(SOUND), [])
    for lines, fault in [
        ([*SOUND, "delivered 0 0 ACCEPT 9"], "(0, 0) was finished in line 9 and came again in 16"),
        ([*SOUND, "delivered 0 1 REJECT 15"], "(0, 1) was finished in line 10 and came again in 16"),
        ([*SOUND, "produced 1 0"], "(1, 0) was neither accepted nor dead-lettered"),
        (without("delivered 0 2 ACCEPT 11"), "(0, 2) was neither accepted nor dead-lettered"),
        (without("letter 0 1"), "(0, 1) was rejected and has no letter"),
        (without("letter 0 3"), "(0, 3) was neither accepted nor dead-lettered"),
    ]:
        expect(faults(lines), [fault])
