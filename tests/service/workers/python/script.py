"""Interprets a script. `tests/service/workers/contract/script.rs` does the same in Rust."""

import os
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path

import tenure

IS_RETRY = sys.argv[2:] == ["retry"]

calls = Counter()
sleepers = []


async def run(script, stage, execute, sleep):
    if script["stage"] != stage or IS_RETRY or not takes_turn(script):
        return

    if script["gate"]:
        await pass_gate(script["gate"], sleep)
    if script["sleep_ms"]:
        await sleep_counted(script["sleep_ms"] / 1000, sleep)

    try:
        await act(script, execute)
    except Exception as error:
        if script["on_error"] == "reject":
            raise tenure.Reject(str(error)) from error
        if script["on_error"] == "return":
            raise
        if script["on_error"] == "roll_back":
            with suppress(Exception):
                await execute("ROLLBACK TO script")


def report(line):
    os.write(1, f"{line}\n".encode())


def takes_turn(script):
    calls[script["id"]] += 1
    return script["times"] is None or calls[script["id"]] <= script["times"]


async def pass_gate(gate, sleep):
    file = Path(os.environ["GATES"], gate)
    if file.exists():
        report(f"waiting at {gate}.")
    while file.exists():
        await sleep(0.02)


async def sleep_counted(seconds, sleep):
    sleepers.append(None)
    try:
        report(f"sleepers={len(sleepers)}")
        await sleep(seconds)
    finally:
        sleepers.pop()


async def act(script, execute):
    for statement in script["sql"]:
        await execute(statement)
    if script["error"] is not None:
        raise RuntimeError(script["error"])
