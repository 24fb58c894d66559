"""Runs every Python block of the README and the manual, services against the playground."""

import json
import os
import re
import signal
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from tenure import _native

import world
from world import ROOT, TIMEOUT, Process, eventually

PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]

TUTORIAL = ROOT / "docs/tutorials/python.md"

# The extension module of the tests stands in for that of `./try`.
READER = """
source "$CLONE/tests/docs/reader.sh"
export CARGO_TARGET_DIR=$PWD/../target PIP_CONSTRAINT=$CLONE/tests/python/requirements.txt
cargo() { install -D "$MODULE" "$CARGO_TARGET_DIR/try/libtenure_python.so"; }
export -f cargo
unset PYTHONPATH
follow docs/tutorials/python.md
"""

TESTS_OF_THE_FIXTURE = """
@pytest.mark.parametrize("round", [1, 2])
def test_service_is_ready(running, round):
    assert service.ready
"""


def blocks(page):
    return re.findall(r"^```(?:python|py)\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)


ALL_BLOCKS = [
    pytest.param(page, block, id=f"{page.name}-{index}")
    for page in PAGES
    if page != TUTORIAL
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


def file_name(block):
    """A block that others import begins with its name."""
    found = re.match(r"# (\w+\.py)\n", block)
    return found and found[1]


def named_blocks() -> dict[str, str]:
    """The modules that the guides import from each other."""
    named = [each.values[1] for each in BLOCKS if file_name(each.values[1])]
    files = {file_name(block): block for block in named}
    assert len(files) == len(named), "two blocks have the same name"
    return files


@pytest.mark.parametrize(
    ("directory", "problem"),
    [(sys.prefix, "must not replace"), (Path(sys.prefix, "bin"), "not a virtual environment")],
)
def test_try_leaves_an_installed_release_alone(directory, problem):
    script = 'cargo() { exit 9; }; export -f cargo; "$0/try" python "$1"'
    command = ["bash", "-c", script, ROOT, directory]
    result = subprocess.run(command, capture_output=True, text=True, check=False)

    assert result.returncode == 2
    assert problem in result.stderr


def test_tutorial_prints_what_it_shows(tmp_path):
    work = tmp_path / "work"
    work.mkdir()
    variables = os.environ | {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "CLONE": str(ROOT),
        "MODULE": _native.__file__,
        "TENURE_BIN": str(Path(os.environ["TENURE_BIN"]).resolve()),
    }

    shell = subprocess.Popen(["bash", "-c", READER], cwd=work, env=variables, process_group=0)
    try:
        assert shell.wait(5 * TIMEOUT) == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)


def test_tutorial_passes_its_drill_on_postgresql(db, spawn):
    files = {file_name(block): block for block in blocks(TUTORIAL)}
    [diff] = re.findall(r"^```diff\n(.*?)^```", TUTORIAL.read_text(), re.MULTILINE | re.DOTALL)
    for old, new in re.findall(r"^-(.*)\n\+(.*)", diff, re.MULTILINE):
        assert old in files["billing.py"]
        files["billing.py"] = files["billing.py"].replace(old, new)

    for name, block in files.items():
        Path(name).write_text(block.replace("sqlite::memory:", db.url))
    assert spawn(sys.executable, "drill.py").wait(TIMEOUT) == 0
    assert db.sql("SELECT * FROM bills") == [("c3", 1)]


def test_guide_publishes_each_order_once_on_the_playground(db, spawn, playground):
    files = named_blocks()
    Path("billing.py").write_text(files["billing.py"])
    Path("invoices.py").write_text(files["invoices.py"] + "\nservice.run()\n")

    reader = Consumer({"bootstrap.servers": playground["KAFKA_BOOTSTRAP"], "group.id": "reader"})
    reader.assign([TopicPartition("invoices", index, 0) for index in range(12)])
    cents = []

    def count():
        cents.extend(int(each.value()) for each in reader.consume(100, 0.2) if each.key() == b"c3")
        return len(cents)

    # The second process continues from what the first has left in Kafka.
    with closing(reader):
        for _ in range(2):
            wanted = len(cents) + 8
            service = spawn(sys.executable, "invoices.py", DATABASE_URL=db.url, **playground)
            service.prints("this process relays the outbox")
            eventually(count, lambda found, wanted=wanted: found > wanted)
            service.stop()
            assert "may repeat" not in service.output()

    assert cents == [250 * (1 + order % 8) for order in range(len(cents))]


def test_guide_delivers_webhooks_and_retries_the_endpoint_that_is_down(spawn, playground):
    orders = {}

    class Endpoint(BaseHTTPRequestHandler):
        def do_POST(self):
            order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            orders.setdefault(self.path, []).append(order["order"])
            self.send_response(503 if self.path == "/c3" else 204)
            self.end_headers()

    Path("webhooks.py").write_text(named_blocks()["webhooks.py"])
    with ThreadingHTTPServer(("127.0.0.1", 0), Endpoint) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        service = spawn(sys.executable, "webhooks.py", WEBHOOKS_URL=url, **playground)

        eventually(lambda: all(len(orders.get(path, ())) > 1 for path in ["/c3", "/c4"]))
        service.stop()
        server.shutdown()

    assert len(set(orders.pop("/c3"))) == 1
    assert all(each == sorted(set(each)) for each in orders.values())


def test_guide_has_examples_and_no_page_installs_from_an_index():
    assert blocks(ROOT / "docs/develop/python.md")
    for page in PAGES:
        assert not re.search(r"""(pip install|uv add) ['"]?tenure(?!\S* @)""", page.read_text()), (
            page
        )


@pytest.mark.parametrize(("page", "block"), EXCERPTS)
def test_excerpt_is_in_its_example(page, block):
    name, code = block.removeprefix("# ").split("\n", 1)
    for definition in code.split("\n\n\n"):
        assert definition in (ROOT / name).read_text()


# The webhook sender stores no bills, and has its own test.
@pytest.mark.parametrize(
    ("page", "block"), [each for each in BLOCKS if file_name(each.values[1]) != "webhooks.py"]
)
def test_block_runs_as_printed(page, block, db, spawn, request):
    for name, each in named_blocks().items():
        Path(name).write_text(each)
    Path("example.py").write_text(block)
    if "def running(" in block:
        Path("example.py").write_text(block + TESTS_OF_THE_FIXTURE)
        brokers = request.getfixturevalue("playground")["KAFKA_BOOTSTRAP"]
        variables = {"DATABASE_URL": db.url, "KAFKA_BOOTSTRAP": brokers, "TENURE_LOCAL": "on"}
        assert spawn(sys.executable, "-m", "pytest", "example.py", **variables).wait(TIMEOUT) == 0
        assert db.column("SELECT DISTINCT epoch FROM tenure_fence") == [2]
        return

    if "def test_" in block:
        tests = spawn(sys.executable, "-m", "pytest", "example.py", TEST_DATABASE_URL=db.url)
        assert tests.wait(TIMEOUT) == 0
        return

    if "service.run" not in block:
        example = spawn(
            sys.executable,
            "example.py",
            TENURE_COORDINATORS=world.request("coordinator"),
            FLASK_SQLALCHEMY_DATABASE_URI="sqlite://",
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
