"""Finds the references to the manual in Ovenbird's messages, units and examples."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from ovenbird.plan.status.rule import Rule

ROOT = Path(__file__).parents[1]
BY_COMMAND = re.compile(r"ovenbird docs ([A-Za-z][a-z][\w/#-]*)")
BY_FILE = re.compile(r"[\w/-]+\.md\b(?:#[\w-]+)?")
MANUAL_TEXT = frozenset(rule.meaning for rule in Rule)
"""Strings that appear only in the manual, whose build checks their links."""


def messages() -> Iterator[tuple[Path, str]]:
    """Yield the strings that users may see: all except docstrings, but including the help of commands."""
    for path in sorted((ROOT / "src/ovenbird").rglob("*.py")):
        text = path.read_text()
        if ".md" not in text and "ovenbird docs" not in text:
            continue
        nodes = list(ast.walk(ast.parse(text)))
        unseen = {node.value for node in nodes if isinstance(node, ast.Expr)}
        unseen -= {getattr(node.body[0], "value", None) for node in nodes if _is_command(node)}
        for node in nodes:
            is_seen = node not in unseen and isinstance(node, ast.Constant) and isinstance(node.value, str)
            if is_seen and node.value not in MANUAL_TEXT:
                yield path.relative_to(ROOT), node.value


def _is_command(node: ast.AST) -> bool:
    return isinstance(node, ast.FunctionDef) and any(
        re.match(r"\w+\.(command|group)\b", ast.unparse(one)) for one in node.decorator_list
    )


def references() -> set[str]:
    """Return every referenced page and section, in a form that `ovenbird docs` accepts."""
    files = [path for name in ("packaging", "examples") for path in (ROOT / name).rglob("*") if path.is_file()]
    texts = [text for _, text in messages()] + [path.read_text() for path in files if path.suffix != ".pyc"]
    named = {one for text in texts for one in (*BY_COMMAND.findall(text), *BY_FILE.findall(text))}
    return {one.removeprefix("/usr/share/doc/ovenbird/") for one in named}
