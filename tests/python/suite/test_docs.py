"""Runs every Python block of the README and the manual, services against the playground."""

import os
import re
import sqlite3
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import pytest

import world
from world import ROOT, TIMEOUT, Process, eventually

PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]


def blocks(page):
    return re.findall(r"^```(?:python|py)\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)


BLOCKS = [
    pytest.param(page, block, id=f"{page.name}-{index}")
    for page in PAGES
    for index, block in enumerate(blocks(page))
]


@pytest.fixture
def playground(tmp_path):
    """Its variables. Examples with the same group and different databases cannot share one."""
    process = Process(tmp_path / "playground.log", [os.environ["TENURE_BIN"], "playground"], {})
    try:
        process.prints("KAFKA_BOOTSTRAP=")
        yield dict(re.findall(r"(TENURE_COORDINATORS|KAFKA_BOOTSTRAP)=(\S+)", process.output()))
    finally:
        process.terminate()
        process.wait(TIMEOUT)


def sqlite_value(query):
    with closing(sqlite3.connect("billing.db")) as file, suppress(sqlite3.OperationalError):
        return file.execute(query).fetchone()[0]


def test_readme_has_an_example_and_no_page_installs_from_an_index():
    assert blocks(PAGES[0])
    for page in PAGES:
        assert not re.search(r"""(pip install|uv add) ['"]?tenure(?!\S* @)""", page.read_text()), (
            page
        )


@pytest.mark.parametrize(("page", "block"), BLOCKS)
def test_block_runs_as_printed(page, block, db, spawn, request):
    Path("billing.py").write_text(blocks(page)[0])
    Path("example.py").write_text(block)
    if "def test_" in block:
        assert spawn(sys.executable, "-m", "pytest", "example.py").wait(TIMEOUT) == 0
        return

    if "import tenure" not in block:
        db.sql(subprocess.check_output([os.environ["TENURE_BIN"], "sink", "sql", "postgres"]))
        db.sql("CREATE TABLE bill (id bigint)")
        assert spawn(sys.executable, "example.py", DATABASE=db.url).wait(TIMEOUT) == 0
        return

    if "service.run" not in block:
        example = spawn(
            sys.executable, "example.py", TENURE_COORDINATORS=world.request("coordinator")
        )
        assert example.wait(TIMEOUT) == 0
        return

    url, value = ("sqlite:billing.db", sqlite_value) if "sqlite3" in block else (db.url, db.value)
    example = spawn(
        sys.executable, "example.py", DATABASE_URL=url, **request.getfixturevalue("playground")
    )

    eventually(lambda: value("SELECT count(*) > 20 FROM bills") or example.poll() is not None)
    example.stop()
    assert (
        value("SELECT count(*) FROM bills")
        == value("SELECT sum(next_offset) FROM tenure_fence")
        > 20
    )
