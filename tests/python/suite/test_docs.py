"""Runs every Python block of the README and the manual, services against the playground."""

import importlib
import inspect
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


ALL_BLOCKS = [
    pytest.param(page, block, id=f"{page.name}-{index}")
    for page in PAGES
    for index, block in enumerate(blocks(page))
]
# An excerpt begins with the name of its file, which test_examples.py runs.
EXCERPTS = [each for each in ALL_BLOCKS if each.values[1].startswith("# examples/")]
BLOCKS = [each for each in ALL_BLOCKS if each not in EXCERPTS]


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


@pytest.mark.parametrize(("page", "block"), EXCERPTS)
def test_excerpt_is_in_its_example(page, block):
    name, code = block.removeprefix("# ").split("\n", 1)
    for definition in code.split("\n\n\n"):
        assert definition in (ROOT / name).read_text()


@pytest.mark.parametrize("module", ["tenure", "tenure.testing", "tenure.alembic", "tenure.django"])
def test_reference_lists_every_public_name_and_member(module):
    page, imported = (
        (ROOT / "docs/reference/python.md").read_text(),
        importlib.import_module(module),
    )
    for name in imported.__all__:
        assert f"`{module}.{name}" in page

        item = getattr(imported, name)
        if inspect.isclass(item) and item.__module__.startswith("tenure"):
            members = {*vars(item), *getattr(item, "__dataclass_fields__", ())}
            table = page.partition(f"| Member of `{module}.{name}` |")[2].partition("\n\n")[0]
            listed = set(re.findall(r"`(\w+)", table))
            assert {each for each in members if not each.startswith("_")} <= listed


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
