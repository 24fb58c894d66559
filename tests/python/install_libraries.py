"""Installs the `oldest` or the `newest` libraries that the package allows."""

import subprocess
import sys
import tomllib
from pathlib import Path

from packaging.requirements import Requirement

PYPROJECT = Path(__file__).parents[2] / "consumer-sdk/python/pyproject.toml"


def oldest(text):
    requirement = Requirement(text)
    [lowest] = [each.version for each in requirement.specifier if each.operator == ">="]
    requirement.specifier &= f"=={lowest}"
    return str(requirement)


project = tomllib.loads(PYPROJECT.read_text())["project"]
allowed = {*project["dependencies"]}.union(*project["optional-dependencies"].values())
wanted = {"oldest": map(oldest, allowed), "newest": allowed}[sys.argv[1]]
install = [sys.executable, "-m", "pip", "install", "--upgrade", "--no-compile"]
subprocess.run([*install, *sorted(wanted)], check=True)
