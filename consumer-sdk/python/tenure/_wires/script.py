"""Splits a PostgreSQL script, for libraries that cannot return the rows of several statements."""

import re
from collections.abc import Iterator
from typing import NamedTuple

TOKEN = re.compile(
    r"""--[^\n]* | /\* | [eE]'(?:[^'\\]|\\.|'')*' | '[^']*' | "[^"]*"
        | (?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag) | \w[\w$]* | \S""",
    re.VERBOSE | re.DOTALL,
)
COMMENT_BOUNDARY = re.compile(r"/\*|\*/")

QUERIES = {"select", "with", "values", "table", "("}
WRITES = {"insert", "update", "delete", "merge"}


class Part(NamedTuple):
    sql: str
    may_return_rows: bool


def split(script: str) -> list[Part]:
    """Each query is a part of its own. Consecutive other statements share one."""
    parts: list[Part] = []
    for sql, words in _statements(script):
        is_query = words[0] in QUERIES or (words[0] in WRITES and "returning" in words)
        if parts and not is_query and not parts[-1].may_return_rows:
            sql = f"{parts.pop().sql}; {sql}"
        parts.append(Part(sql, is_query))
    return parts


def _statements(script: str) -> Iterator[tuple[str, list[str]]]:
    """Yields each statement without the comments around it, and its tokens in lower case."""
    words: list[str] = []
    start = end = parentheses = blocks = 0

    for token in _tokens(script):
        word = token[0].lower()
        if word == ";" and not parentheses and not blocks:
            if words:
                yield script[start:end], words
            words = []
            continue

        parentheses += (word == "(") - (word == ")")
        if blocks:
            blocks += (word == "case") - (word == "end")
        elif word == "atomic" and words[-1:] == ["begin"]:
            blocks = 1

        start, end = start if words else token.start(), token.end()
        words.append(word)

    if words:
        yield script[start:end], words


def _tokens(script: str) -> Iterator[re.Match[str]]:
    position = 0
    while token := TOKEN.search(script, position):
        position = token.end()
        if token[0] != "/*":
            if not token[0].startswith("--"):
                yield token
        elif end := _comment_end(script, position):
            position = end
        else:
            # The server reports the unterminated comment.
            yield token


def _comment_end(script: str, position: int) -> int | None:
    depth = 1
    for boundary in COMMENT_BOUNDARY.finditer(script, position):
        depth += 1 if boundary[0] == "/*" else -1
        if not depth:
            return boundary.end()
    return None
