"""`python -m manual ROOT WORK` builds `WORK/site`, with `WORK/references` if that exists."""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from .audit import problems
from .convert import convert
from .grpc_reference import grpc_reference
from .navigation import INDEX, Entry, navigation
from .pages import NOT_SEARCHED, Pages

SOURCES = Path(__file__).parent.parent
OMITTED = "# Reference not built\n\nRun `docs/site/build` without `--pages` to include it.\n"


def main(root: Path, work: Path) -> None:
    site = work / "site"
    references = list(work.glob("references/*"))

    pages = Pages(root, work / "pages")
    pages.stage()
    api_entries = stage_api_pages(root, pages)
    if not references:
        stage_placeholders(pages)

    configure(root, work, api_entries)
    generate(work)
    embed_search_worker(site)

    # This page has absolute links, which work only at the root of a web server.
    (site / "404.html").unlink()
    generated = sorted(site.rglob("*.html"))
    for reference in references:
        reference.rename(site / "api" / reference.name)

    if found := list(problems(site, generated)):
        sys.exit("\n".join(found))


def stage_api_pages(root: Path, pages: Pages) -> list[Entry]:
    """Stages the gRPC reference, and that of each Python module to which a page links."""
    modules = sorted(Path(link).stem for link in pages.api_links if link.startswith("api/python/"))
    python: list[Entry] = []
    for module in modules:
        page = f"api/python/{module}.md"
        pages.write(page, f"::: {module}\n")
        python.append({module: page})

    pages.write("api/grpc.md", convert(grpc_reference(root / "proto/proto"), lambda link, _: link))
    return [{"Python": python}, {"gRPC": "api/grpc.md"}]


def stage_placeholders(pages: Pages) -> None:
    for link in pages.api_links:
        if link.startswith(("api/rust/", "api/java/")):
            pages.write(link.removesuffix(".html") + ".md", NOT_SEARCHED + OMITTED)


def configure(root: Path, work: Path, api_entries: list[Entry]) -> None:
    shutil.copytree(SOURCES / "assets", work / "pages/assets")
    # A compiled module would take the place of its stub, which has the documentation.
    compiled = shutil.ignore_patterns("*.so", "__pycache__")
    shutil.copytree(root / "consumer-sdk/python/tenure", work / "python/tenure", ignore=compiled)

    manifest = tomllib.loads((root / "Cargo.toml").read_text("utf-8"))
    version = manifest["workspace"]["package"]["version"]
    entries = navigation((root / INDEX).read_text("utf-8"), {"docs/reference/api.md": api_entries})

    settings = (SOURCES / "zensical.yml").read_text("utf-8")
    settings += f"copyright: Tenure {version}\nnav: {json.dumps(entries)}\n"
    (work / "mkdocs.yml").write_text(settings, "utf-8")


def generate(work: Path) -> None:
    # mkdocstrings formats signatures with the Ruff of this environment.
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    command = [sys.executable, "-m", "zensical", "build", "--strict"]
    environment = os.environ | {"PATH": path}
    result = subprocess.run(command, cwd=work, env=environment, capture_output=True, text=True)

    # Even in strict mode, a warning about a docstring does not change the exit code.
    if result.returncode != 0 or result.stderr:
        sys.exit(result.stdout + result.stderr)


def embed_search_worker(site: Path) -> None:
    (worker,) = site.glob("assets/javascripts/workers/*.js")
    with (site / "assets/iframe-worker-replacement.js").open("a", encoding="utf-8") as script:
        script.write(f"const searchWorkerSource = {json.dumps(worker.read_text('utf-8'))};\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve())
