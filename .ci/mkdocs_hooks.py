"""Adapts the pages, which are written for GitHub, to MkDocs, and checks the built site.

Each warning fails the build, because make docs uses the strict mode.
"""

import collections
import html.parser
import logging
import re
from pathlib import Path
from urllib.parse import unquote, urlsplit

log = logging.getLogger("mkdocs.hooks")

CODE_BLOCK = r"(?ms:^ *```.*?^ *```)"
# The target of a link is the only group. Code is matched first, so that it stays unchanged.
CODE_OR_LINK = re.compile(CODE_BLOCK + r"|`[^`\n]*`|(?<=\]\()([^)\s]+)")

anchors_of_page = collections.Counter()


def github_anchor(title, seen):
    """Returns the anchor that GitHub gives a heading, and counts it in seen."""
    anchor = re.sub(r"[^\w -]", "", html.unescape(title).lower()).replace(" ", "-")
    seen[anchor] += 1
    return anchor if seen[anchor] == 1 else f"{anchor}-{seen[anchor] - 1}"


def has_anchor(path, anchor):
    text, seen = re.sub(CODE_BLOCK, "", path.read_text("utf-8")), collections.Counter()
    return any(github_anchor(title, seen) == anchor for title in re.findall(r"(?m)^#+ (.*)", text))


def on_config(config):
    config.mdx_configs["toc"]["slugify"] = lambda title, _: github_anchor(title, anchors_of_page)
    # Its links are absolute, and GitHub Pages serves the site from a folder.
    config.theme.static_templates.discard("404.html")


def on_files(files, config):
    for file in list(files):
        if file.src_uri.endswith(".go"):
            files.remove(file)


def on_nav(nav, config, files):
    for file in files.documentation_pages():
        if file.page not in nav.pages and not file.src_uri.startswith("adr/"):
            log.warning(f"docs/{file.src_uri} is not in the navigation: add it to mkdocs.yml")


def on_page_markdown(markdown, page, config, files):
    """Returns the page with the repository's URL in each link to a file or folder outside the site."""
    anchors_of_page.clear()
    docs = Path(config.docs_dir).resolve()

    def rewrite(match):
        url = urlsplit(match[1] or "")
        if url.scheme or not url.path:
            return match[0]
        target = ((docs / page.file.src_uri).parent / unquote(url.path)).resolve()
        if target.is_relative_to(docs) and target.relative_to(docs).as_posix() in files:
            return match[0]
        found = target.is_relative_to(docs.parent) and target.exists()
        if not found or target.suffix == ".md" and url.fragment and not has_anchor(target, url.fragment):
            log.warning(f"docs/{page.file.src_uri} refers to {match[0]}, which does not exist")
            return "#"
        kind, path = "tree" if target.is_dir() else "blob", target.relative_to(docs.parent).as_posix()
        return f"{config.extra['repository']}/{kind}/main/{path}" + (url.fragment and "#" + url.fragment)

    return CODE_OR_LINK.sub(rewrite, markdown)


class BuiltPage(html.parser.HTMLParser):
    """The anchors of an HTML file, and the URLs in it with their tags."""

    def __init__(self, path):
        super().__init__()
        self.anchors, self.urls = {""}, set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag, attributes):
        for name, value in attributes:
            if name == "id":
                self.anchors.add(value)
            elif name in ("href", "src"):
                self.urls.add((tag, value or ""))


def on_post_build(config):
    site = Path(config.site_dir).resolve()
    pages = {path: BuiltPage(path) for path in sorted(site.rglob("*.html"))}
    for path, page in pages.items():
        for tag, text in sorted(page.urls):
            url, name = urlsplit(text), path.relative_to(site)
            if url.scheme or url.netloc:
                if tag != "a":
                    log.warning(f"{name} loads {text} from another host: add the file to docs")
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            found = target.is_relative_to(site) and target.exists()
            if not found or target in pages and unquote(url.fragment) not in pages[target].anchors:
                log.warning(f"{name} refers to {text}, which does not exist")
