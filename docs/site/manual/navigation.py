"""Reads the navigation from the manual's index."""

from urllib.parse import urlsplit

from .convert import parse, plain_text
from .pages import linked_path, page_of

INDEX = "docs/README.md"

# One title with its page or its subentries, as in Zensical's `nav`.
Entry = dict[str, "str | list[Entry]"]


def navigation(index: str, subpages: dict[str, list[Entry]]) -> list[Entry]:
    """Makes a section of each `##` heading, and an entry of the first link to each page."""
    sections: list[tuple[str, list[Entry]]] = []
    listed = {"README.md", INDEX}

    for node in parse(index).walk(include_self=False):
        if node.tag == "h2":
            sections.append((plain_text(node), []))
        if node.type != "link" or not sections:
            continue

        url = urlsplit(str(node.attrs["href"]))
        path = linked_path(INDEX, url.path)
        if not url.netloc and path.endswith(".md") and path not in listed:
            listed.add(path)
            sections[-1][1].append(_entry(plain_text(node), path, subpages.get(path, [])))

    entries: list[Entry] = [{"Overview": "index.md"}, {"Contents": page_of(INDEX)}]
    entries.extend({title: pages} for title, pages in sections if pages)
    return entries


def _entry(text: str, path: str, subpages: list[Entry]) -> Entry:
    # A link inside a sentence begins in lower case. A name such as "gRPC" keeps its spelling.
    title = text[0].upper() + text[1:] if text.split()[0].islower() else text

    if subpages:
        return {title: [{"All languages": page_of(path)}, *subpages]}
    return {title: page_of(path)}
