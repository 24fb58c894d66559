"""Stages the manual, and every repository file that its links lead to.

The site has the layout of the repository. A source file or a directory becomes a page as well,
because a browser would download the one and may refuse to list the other.
"""

import posixpath
import subprocess
from functools import partial
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

from pygments.lexers import find_lexer_class_for_filename

from .convert import convert, highlight

IMAGES = (".gif", ".jpeg", ".jpg", ".png", ".svg", ".webp")
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"


class Pages:
    """The staged pages. A *path* is relative to the repository, and a *page* to `directory`."""

    def __init__(self, root: Path, directory: Path) -> None:
        self._root = root
        self._directory = directory
        self._files = _repository_files(root)
        self._seen: set[str] = set()
        self._pending: list[str] = []
        self.api_links: set[str] = set()

    def stage(self) -> None:
        self.add("README.md")
        for path in self._files:
            if path.startswith("docs/") and path.endswith(".md"):
                self.add(path)

        while self._pending:
            path = self._pending.pop()
            self.write(page_of(path), self._content(path))

    def add(self, path: str) -> str:
        """Queues a path and returns its page. The audit reports links to a missing path."""
        readme = posixpath.normpath(f"{path}/README.md")
        if readme in self._files:
            path = readme

        if path not in self._seen and (path in self._files or self._below(path)):
            self._seen.add(path)
            self._pending.append(path)
        return page_of(path)

    def write(self, page: str, content: str | bytes) -> None:
        file = self._directory / page
        file.parent.mkdir(parents=True, exist_ok=True)

        # Exclusive, because a directory `sinks` and a file `sinks.md` would have the same page.
        with file.open("xb") as output:
            output.write(content.encode() if isinstance(content, str) else content)

    def _content(self, path: str) -> str | bytes:
        file = self._root / path
        resolve = partial(self._resolve, path)
        title = f"# `{path}`\n\n"

        if path.endswith(IMAGES):
            return file.read_bytes()

        if file.is_dir():
            items = [f"- [`{name}`](<{file.name}/{name}>)\n" for name in self._below(path)]
            return NOT_SEARCHED + convert(title + "".join(items), resolve)

        text = file.read_text(encoding="utf-8", errors="replace")
        if path.endswith(".md"):
            return ("" if _is_searched(path) else NOT_SEARCHED) + convert(text, resolve)

        lexer = find_lexer_class_for_filename(file.name)
        return NOT_SEARCHED + title + highlight(text, lexer().aliases[0] if lexer else "text")

    def _resolve(self, path: str, link: str, title: str) -> str:
        # A repository browser follows such a link to the source, and the site follows its title.
        is_api = title.startswith("api/")
        url = urlsplit(title if is_api else link)
        if url.scheme or url.netloc or not url.path:
            return link

        if is_api:
            self.api_links.add(url.path)
            target = url.path
        else:
            page = self.add(linked_path(path, url.path))
            target = page.removesuffix(".md") + ".html" if page.endswith(".md") else page

        relative = quote(posixpath.relpath(target, posixpath.dirname(page_of(path)) or "."))
        return f"{relative}#{url.fragment}" if url.fragment else relative

    def _below(self, directory: str) -> list[str]:
        prefix = f"{directory}/"
        return [path.removeprefix(prefix) for path in self._files if path.startswith(prefix)]


def linked_path(path: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), unquote(link)))


def page_of(path: str) -> str:
    # Zensical skips hidden files and directories.
    page = f"/{path}".replace("/.", "/dot-").replace("/README.md", "/index.md")[1:]
    return page if page.endswith((".md", *IMAGES)) else f"{page}.md"


def _is_searched(path: str) -> bool:
    """Keeps the changelog and the notes for contributors from displacing the manual's results."""
    return not path.startswith(("CHANGELOG.md", "CONTRIBUTING.md", "tests/"))


def _repository_files(root: Path) -> list[str]:
    """Lists the files that Git does not ignore, so that no build output is published."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    paths = subprocess.check_output(command, cwd=root, encoding="utf-8").split("\0")
    return sorted(path for path in paths if (root / path).is_file())
