import importlib.metadata
import subprocess
import sys
from pathlib import Path

import pytest
import tenure

from world import ROOT


def run(*arguments):
    ended = subprocess.run(arguments, capture_output=True, text=True)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


@pytest.mark.parametrize("command", [["check"], ["format", "--check"]])
def test_all_python_passes_ruff(command):
    run(sys.executable, "-m", "ruff", *command, "--no-cache", ROOT)


def test_package_passes_strict_mypy():
    run(sys.executable, "-m", "mypy", "--strict", ROOT / "consumer-sdk/python/tenure")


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
    assert not any(prefix in imported for prefix in ["SSL_", "rd_kafka_", "sasl_", "ZSTD_d"])
