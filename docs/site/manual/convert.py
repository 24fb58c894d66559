"""Converts GitHub Markdown to Zensical's input.

Zensical's dialect has other rules for lists, tables and anchors. A CommonMark parser therefore
renders each block as HTML, and only headings and tabs remain Markdown.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import takewhile

import pygments
from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode as Node
from pygments.formatters import HtmlFormatter
from pygments.lexers import get_lexer_by_name
from pygments.util import ClassNotFound

FENCE_LABELS = {"rust": "Rust", "python": "Python", "java": "Java"}
HEADING_LABELS = {*FENCE_LABELS.values(), "Spring Boot"}
LINK_ATTRIBUTES = {"link": "href", "image": "src"}
PARSER = MarkdownIt("commonmark").enable(["table", "strikethrough"])

# Takes the destination and the title of a link, and returns its destination in the site.
Resolver = Callable[[str, str], str]


@dataclass
class Tab:
    label: str
    # A code block, or a heading and its section.
    blocks: list[Node]


def convert(source: str, resolve: Resolver) -> str:
    tree = parse(source)
    anchors: set[str] = set()

    for node in tree.walk(include_self=False):
        if node.type == "heading":
            node.attrs["id"] = _claim_anchor(plain_text(node), anchors)
        elif attribute := LINK_ATTRIBUTES.get(node.type):
            title = str(node.attrs.pop("title", ""))
            node.attrs[attribute] = resolve(str(node.attrs[attribute]), title)

    return "\n\n".join(_render(tree.children, depth=0)) + "\n"


def parse(source: str) -> Node:
    return Node(PARSER.parse(source))


def plain_text(node: Node) -> str:
    return "".join(part.content for part in node.walk() if part.type in ("text", "code_inline"))


def highlight(code: str, language: str) -> str:
    try:
        lexer = get_lexer_by_name(language)
    except ClassNotFound:
        lexer = get_lexer_by_name("text")

    html = pygments.highlight(code, lexer, HtmlFormatter(wrapcode=True))
    # Zensical recognizes fences even inside HTML.
    return html.replace("`", "&#96;").replace("~", "&#126;")


def _claim_anchor(heading: str, taken: set[str]) -> str:
    """Derives an anchor as GitHub does, which numbers repeated headings."""
    base = re.sub(r"[^\w-]", "", heading.lower().replace(" ", "-"))
    anchor = base
    repeats = 0
    while anchor in taken:
        repeats += 1
        anchor = f"{base}-{repeats}"

    taken.add(anchor)
    return anchor


def _render(blocks: list[Node], depth: int) -> Iterator[str]:
    while blocks:
        tabs = _leading_tabs(blocks)
        if len(tabs) > 1:
            yield from _render_tabs(tabs, depth)
            blocks = blocks[sum(len(tab.blocks) for tab in tabs) :]
        else:
            yield _render_block(blocks[0])
            blocks = blocks[1:]


def _leading_tabs(blocks: list[Node]) -> list[Tab]:
    """Returns the code blocks or sibling sections at the start that differ in language."""
    tag = blocks[0].tag
    tabs: list[Tab] = []

    while blocks and blocks[0].tag == tag:
        tab = _leading_tab(blocks)
        if tab is None or any(tab.label == earlier.label for earlier in tabs):
            break
        tabs.append(tab)
        blocks = blocks[len(tab.blocks) :]

    return tabs


def _leading_tab(blocks: list[Node]) -> Tab | None:
    first = blocks[0]
    if first.type == "fence" and (label := FENCE_LABELS.get(_language(first.info))):
        return Tab(label, [first])

    if first.type == "heading" and plain_text(first) in HEADING_LABELS:
        section = takewhile(lambda node: node.type != "heading" or node.tag > first.tag, blocks[1:])
        return Tab(plain_text(first), [first, *section])

    return None


def _render_tabs(tabs: list[Tab], depth: int) -> Iterator[str]:
    delimiter = "/" * (3 + depth)
    for tab in tabs:
        yield f"{delimiter} tab | {tab.label}\n    new: {str(tab is tabs[0]).lower()}"

        first, *section = tab.blocks
        if first.type == "heading":
            # The label replaces the heading, but links to the heading must still work.
            yield f'<div class="tab-anchor" id="{first.attrs["id"]}"></div>'
            yield from _render(section, depth + 1)
        else:
            yield _render_block(first)

        yield delimiter


def _render_block(block: Node) -> str:
    if block.type == "heading":
        level = int(block.tag[1])
        return f"{'#' * level} {block.children[0].content} {{#{block.attrs['id']}}}"

    tokens = block.to_tokens()
    for token in tokens:
        if token.type in ("fence", "code_block"):
            token.type = "html_block"
            token.content = highlight(token.content, _language(token.info))

    return str(PARSER.renderer.render(tokens, PARSER.options, {})).strip()


def _language(info: str) -> str:
    """Returns `rust` for `rust,no_run`."""
    return re.split(r"[\s,]", info.strip())[0]
