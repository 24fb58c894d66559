"""Finds broken links and network resources in the finished site."""

from collections.abc import Iterator
from functools import cache
from html.parser import HTMLParser
from os.path import normpath
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Document(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        # What the browser loads without a click.
        self.resources: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src"):
                (self.links if tag == "a" else self.resources).add(value)


def problems(site: Path, pages: list[Path]) -> Iterator[str]:
    read = cache(Document)

    for page in pages:
        name = page.relative_to(site)
        document = read(page)

        for link in sorted(document.links | document.resources):
            url = urlsplit(link)
            if url.netloc and link in document.resources:
                yield f"{name}: {link} is loaded from the network"
            if url.netloc or url.scheme:
                continue

            target = Path(normpath(page.parent / unquote(url.path))) if url.path else page
            if not target.is_relative_to(site) or not target.is_file():
                yield f"{name}: {link} leads to no file"
            elif url.fragment and unquote(url.fragment) not in read(target).anchors:
                yield f"{name}: {link} leads to no anchor"
