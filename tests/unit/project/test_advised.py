"""A test on real servers runs each command that `status` can advise, unless this file says why not."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from raftctl.advice import Command
from raftctl.planner import refusal

PROJECT = Path(__file__).resolve().parents[3]

NOT_FOLLOWED = {
    "force-members NAME... --fence": "only a person can choose the side to keep, so `status` cannot print the names",
    "config set durability=majority": "no command leaves `durability: zone` with all data members in one zone: each "
    "is refused, or changes the setting itself",
}


def advised_in(source: str) -> set[str]:
    """Return the form of each command in the texts, with `*` for what is filled in."""
    commands = (text.words for text in _printed(ast.parse(source)) if isinstance(text, Command))
    return {re.sub(r"\{\w+\}", "*", command) for command in commands}


def _printed(node: ast.AST) -> Iterator[str]:
    """Leave out docstrings, and the parts of an entry that only the reference page shows."""
    match node:
        case ast.Expr(value=ast.Constant()) | ast.keyword(arg="meaning" | "manual"):
            return
        case ast.Call(func=ast.Name(id="Form"), args=[_, advice, *_]):
            yield from _printed(advice)
        case ast.Call(func=ast.Name(id="Command"), args=[words]):
            yield from map(Command, _printed(words))
        case ast.Name(id=name) if isinstance(shared := getattr(refusal, name, None), Command):
            yield shared
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            yield "".join(part.value if isinstance(part, ast.Constant) else "*" for part in parts)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _printed(child)


def followed_in(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name(id="follow"), args=[_, _, *forms]):
                yield from map(ast.literal_eval, forms)
            case ast.Call(func=ast.Name(id="shows"), args=[_, form, *_]):
                yield ast.literal_eval(form)


def is_instance(followed: str, advised: str) -> bool:
    """A test may name a part that `status` fills in, but no further option."""
    return len(followed.split()) == len(advised.split()) and fnmatchcase(followed, advised)


def test_every_advised_command_is_followed_or_has_a_reason() -> None:
    advised = {form for path in PROJECT.glob("raftctl/status/*.py") for form in advised_in(path.read_text())}
    sources = (path.read_text() for path in PROJECT.glob("tests/e2e/**/test_*.py"))
    followed = {form for text in sources if "tests.support.advised" in text for form in followed_in(text)}
    left = {form for form in advised if not any(is_instance(one, form) for one in followed)}
    assert left - NOT_FOLLOWED.keys() == set(), "run it with `follow` or `shows` of tests/support/advised.py"
    assert NOT_FOLLOWED.keys() - left == set(), "remove it from NOT_FOLLOWED"


def test_only_printed_commands_count_as_advised() -> None:
    source = """
'`raftctl in a docstring`'
Entry(meaning='`raftctl pause`', advice=Command('member ' 'add {member}'), manual=Command('bootstrap'))
Form(Command('force-members'), Advice('run ', Command(f'logs {name}'), ' or ', REBUILD))
"""
    assert advised_in(source) == {"member add *", "logs *", "member rebuild *"}


def test_status_names_no_command_in_plain_words() -> None:
    """The leader could not refuse it, and the page would not offer it."""
    printed = (text for path in PROJECT.glob("raftctl/status/*.py") for text in _printed(ast.parse(path.read_text())))
    assert [text for text in printed if "`raftctl " in text and not isinstance(text, Command)] == []
