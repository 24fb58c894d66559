import ast
import importlib.metadata
import inspect
import os
import re
import subprocess
import sys
from functools import cache
from itertools import pairwise
from pathlib import Path

import pytest
import tenure

from world import ROOT, SUITE

PACKAGE = ROOT / "consumer-sdk/python/tenure"


def run(*arguments):
    ended = subprocess.run(arguments, capture_output=True, text=True)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


@pytest.mark.parametrize("command", [["check"], ["format", "--check"]])
def test_all_python_passes_ruff(command):
    run(sys.executable, "-m", "ruff", *command, "--no-cache", ROOT)


def test_package_passes_strict_mypy():
    run(sys.executable, "-m", "mypy", "--strict", ROOT / "consumer-sdk/python/tenure")


@pytest.mark.parametrize(
    "checker",
    [
        pytest.param(["mypy", "--strict"], id="mypy"),
        pytest.param(
            ["pyright", "--pythonpath", sys.executable], id="pyright", marks=pytest.mark.full
        ),
    ],
)
def test_type_checker_rejects_a_before_step_that_contradicts_its_handler(checker, monkeypatch):
    # Otherwise pyright asks the index for its newest version.
    monkeypatch.setenv("PYRIGHT_PYTHON_IGNORE_WARNINGS", "1")
    source = (SUITE / "typed.py").read_text()
    Path("typed.py").write_text(source)
    checked = subprocess.run(
        [sys.executable, "-m", *checker, "typed.py"], capture_output=True, text=True
    )

    reported = {int(line) for line in re.findall(r"typed\.py:(\d+).* error: ", checked.stdout)}
    wrong = {number for number, line in enumerate(source.split("\n"), 1) if "# wrong" in line}
    assert reported == wrong, checked.stdout + checked.stderr


def test_installed_wheel_is_abi3_and_typed():
    wheel = importlib.metadata.distribution("tenure")
    assert Path(tenure.__file__).is_relative_to(sys.prefix)
    assert "Tag: cp311-abi3-" in wheel.read_text("WHEEL")
    assert {"py.typed", "_native.pyi"} <= {file.name for file in wheel.files}


def test_module_neither_exports_nor_imports_openssl_or_librdkafka():
    module = tenure._native.__file__
    exported = run("nm", "--dynamic", "--defined-only", "--format=just-symbols", module)
    assert exported.split() == ["PyInit__native"]

    imported = run("nm", "--dynamic", "--undefined-only", module)
    assert not any(prefix in imported for prefix in ["rd_kafka_", "sasl_", "ZSTD_d"])
    # The full tier compiles OpenSSL, as a release does.
    assert ("SSL_" in imported) == (os.environ.get("OPENSSL_NO_VENDOR") == "1")


def documented(scope: ast.Module | ast.ClassDef) -> dict[str, ast.stmt]:
    """The definitions that have a docstring, including those imported from the package."""
    found = {}
    for node, following in pairwise([*scope.body, None]):
        match node, following:
            case ast.ImportFrom(level=1, module=str(module), names=names), _:
                for source in PACKAGE.glob(f"{module}.py*"):
                    known = documented_in(source)
                    found |= {each.name: known[each.name] for each in names if each.name in known}
            case ((ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef()), _):
                if ast.get_docstring(node):
                    found[node.name] = node
            # The docstring of a field or a constant follows its assignment.
            case ((ast.AnnAssign(target) | ast.Assign([target])), ast.Expr(ast.Constant(str()))):
                found[ast.unparse(target)] = node
    return found


@cache
def documented_in(source: Path) -> dict[str, ast.stmt]:
    return documented(ast.parse(source.read_text()))


@pytest.mark.parametrize("module", ["tenure", "tenure.testing", "tenure.alembic", "tenure.django"])
def test_every_public_name_and_member_is_documented(module):
    imported = importlib.import_module(module)
    definitions = documented_in(Path(imported.__file__))
    for name in imported.__all__:
        item = getattr(imported, name)

        # The alias of another library's class has no docstring of its own.
        if inspect.isclass(item) and not item.__module__.startswith("tenure"):
            assert f"`{name}`" in imported.__doc__
            continue

        assert name in definitions
        if inspect.isclass(item):
            members = {*vars(item), *getattr(item, "__dataclass_fields__", ())}
            public = {each for each in members if not each.startswith("_")}
            assert public <= set(documented(definitions[name])), name
