"""Builds the site of a small repository with the real generator, and reads its HTML."""

import re
import subprocess
from pathlib import Path

import pytest
from manual.__main__ import main
from manual.audit import Document, problems
from manual.navigation import navigation

GUIDE = """\
# Guide

[Script](../.ci/run), [example](../example), [Rust](../src "api/rust/tenure/index.html"):
- outer
  - inner

## `a_b` & c

```rust,no_run
first
```

```python
second
```

```python
repeated language
```

## `a_b` & c

### Rust

#### Detail

### Spring Boot

Inside.

### Limits
"""

PROTO = """\
syntax = "proto3";
package tenure.v1;
service Events {
  // Follows changes.
  rpc Watch(Event) returns (stream Event);
}
message Event {
  // a | b
  map<string, uint64> counts = 1;
}
"""

REPOSITORY = {
    ".ci/run": "cat <b>\n```\ntext\n```\n",
    ".gitignore": "*.key",
    "Cargo.toml": 'workspace.package.version = "1.2.3"',
    "README.md": "# Tenure",
    "consumer-sdk/python/tenure/__init__.py": "",
    "docs/README.md": "# Manual\n## Develop\n[Guide](guide.md)",
    "docs/guide.md": GUIDE,
    "example/private.key": "secret",
    "example/src/main.go": "package main",
    "proto/proto/tenure/v1/events.proto": PROTO,
}


def build(directory: Path, files: dict[str, str]) -> Path:
    root = directory / "repository"
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    subprocess.run(["git", "init", "--quiet", root], check=True)

    main(root, directory)
    return directory / "site"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(tmp_path_factory.mktemp("manual"), REPOSITORY)


def test_anchors_and_lists_are_those_of_github(site: Path) -> None:
    guide = site / "docs/guide.html"
    assert {"a_b--c", "a_b--c-1", "rust", "spring-boot"} <= Document(guide).anchors
    assert re.search(r"<li>outer\s*<ul>\s*<li>inner", guide.read_text())


def test_consecutive_languages_become_tabs(site: Path) -> None:
    html = (site / "docs/guide.html").read_text()
    tabs = re.findall(r'<label for="__tabbed_(\d)_\d">(.*?)<', html)
    assert tabs == [("1", "Rust"), ("1", "Python"), ("2", "Rust"), ("2", "Spring Boot")]
    assert re.search(r'Inside.</p>(\s*</div>){3}\s*<h3 id="limits"', html)


def test_linked_files_become_pages_unless_git_ignores_them(site: Path) -> None:
    assert "cat &lt;b&gt;" in (site / "dot-ci/run.html").read_text()
    assert "example/src/main.go.html" in Document(site / "example.html").links
    assert not list(site.rglob("private*"))


def test_title_of_a_link_selects_an_api_reference(site: Path) -> None:
    assert "../api/rust/tenure/index.html" in Document(site / "docs/guide.html").links


def test_grpc_reference_has_comments_streams_and_maps(site: Path) -> None:
    text = re.sub("<.*?>", "", (site / "api/grpc.html").read_text())
    assert "Event → stream of Event" in text
    assert "Follows changes." in text
    assert "map from string to uint64\na | b" in text


def test_broken_links_and_network_resources_fail_the_build(tmp_path: Path) -> None:
    readme = "# T\n[a](absent.md) [b](docs/guide.md#absent) ![c](https://example.invalid/c.png)"
    with pytest.raises(SystemExit) as failure:
        build(tmp_path, REPOSITORY | {"README.md": readme})

    assert str(failure.value).splitlines() == [
        "index.html: absent.html leads to no file",
        "index.html: docs/guide.html#absent leads to no anchor",
        "index.html: https://example.invalid/c.png is loaded from the network",
    ]


def test_warning_about_a_docstring_fails_the_build(tmp_path: Path) -> None:
    function = 'def f():\n """Runs.\n\n Args:\n     absent: A value.\n """'
    changes = {
        "README.md": '# T\n[Python](example "api/python/tenure.html")',
        "consumer-sdk/python/tenure/__init__.py": function,
    }
    with pytest.raises(SystemExit, match="absent"):
        build(tmp_path, REPOSITORY | changes)


def test_link_to_a_directory_is_broken_without_a_server(tmp_path: Path) -> None:
    page = tmp_path / "index.html"
    page.write_text('<a href=".">home</a>')
    assert list(problems(tmp_path, [page])) == ["index.html: . leads to no file"]


def test_navigation_lists_each_page_once_in_the_order_of_the_index() -> None:
    index = "[x](x.md)\n## A\n[limits](b.md#c), [again](b.md), [gRPC](../proto/README.md)\n## Empty"
    section = {"A": [{"Limits": "docs/b.md"}, {"gRPC": "proto/index.md"}]}
    assert navigation(index, {})[2:] == [section]


def test_build_does_not_replace_a_directory_with_other_files(tmp_path: Path) -> None:
    (tmp_path / "notes").touch()
    script = Path(__file__).with_name("build")
    result = subprocess.run([script, "--pages", tmp_path], capture_output=True, text=True)

    assert result.returncode == 1
    assert "neither empty nor an earlier site" in result.stderr
    assert (tmp_path / "notes").exists()
