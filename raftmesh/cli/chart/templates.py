"""Renders Helm's templates, as far as the chart in deploy/ uses their language.

It knows `if`, `with`, `range`, `define`, variables, pipelines, and the functions in FUNCTIONS. Anything else is an
error, and a test compares the result with Helm's. Only the chart's own templates are evaluated, never a user's text.

This lets `raftmesh install` print what Helm installs from the same templates, for which Python has no maintained
library: the packages for Helm run its binary, and those for Go's templates load compiled Go.

Manifests in Python beside the templates would need each change twice, and templates that are generated from Python
would be unreadable. This is apart from mesh/formats/go_templates.py, which evaluates users' text, and is safe because
it has no loops.
"""

import hashlib
import json
import re
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from mesh.formats.go_template_functions import FUNCTIONS as GO_FUNCTIONS
from mesh.formats.go_template_functions import TemplateError, format_value
from mesh.formats.go_template_tokens import Token, tokens_at
from raftmesh_base import yaml_loader

type Variables = ChainMap[str, Any]  # with the dot as "."


class Block(NamedTuple):
    """A template action that is closed by `end`, such as `if` or `range`.

    Attributes:
        tokens: The tokens after the keyword.
        otherwise: The `else` branch.
    """

    keyword: str
    tokens: list[Token]
    body: list[Node]
    otherwise: list[Node]


type Node = str | list[Token] | Block


def merge(base: dict[str, Any], *others: Mapping[str, Any]) -> dict[str, Any]:
    """Merge maps recursively into the first one, and return it. Later values take precedence."""
    for other in others:
        for key, value in other.items():
            are_maps = isinstance(value, dict) and isinstance(base.get(key), dict)
            base[key] = merge(dict(base[key]), value) if are_maps else value
    return base


def _to_json(value: Any, indent: int | None = None) -> str:
    """Encode as Go does, since a checksum of the text is in the manifests."""
    separators = (",", ": " if indent else ":")
    text = json.dumps(value, sort_keys=True, ensure_ascii=False, indent=indent, separators=separators)
    return text.translate({ord(char): f"\\u{ord(char):04x}" for char in "<>&\u2028\u2029"})


def _from_yaml(text: str) -> dict[str, Any]:
    try:
        document = yaml_loader.load(text, octal=True) or {}
    except yaml_loader.YamlError as error:
        return {"Error": str(error)}
    return document if isinstance(document, dict) else {"Error": "it is not a map"}


def _set(mapping: dict[str, Any], key: str, value: Any) -> dict[str, Any]:
    mapping[key] = value
    return mapping


def _fail(message: str) -> None:
    raise TemplateError(message)


FUNCTIONS: Mapping[str, Callable[..., Any]] = {
    **{name: GO_FUNCTIONS[name] for name in ("eq", "ne", "not", "printf")},
    "and": lambda *values: next((value for value in values if not value), values[-1]),
    "or": lambda *values: next((value for value in values if value), values[-1]),
    "append": lambda items, item: [*items, item],
    "concat": lambda *lists: [item for items in lists for item in items],
    "default": lambda default, value: value or default,
    "dict": lambda *items: dict(zip(items[::2], items[1::2], strict=True)),
    "fail": _fail,
    "fromYaml": _from_yaml,
    "get": lambda mapping, key: mapping.get(key, ""),
    "int": int,
    "join": lambda separator, items: separator.join(items),
    "kindIs": lambda kind, value: isinstance(value, {"string": str, "map": dict}[kind]),
    "list": lambda *items: list(items),
    "lookup": lambda *identity: {},  # as in `helm template`, which does not ask the cluster
    "mergeOverwrite": merge,
    "nindent": lambda width, text: f"\n{text}".replace("\n", "\n" + " " * width),
    "omit": lambda mapping, key: {name: value for name, value in mapping.items() if name != key},
    "regexMatch": lambda pattern, text: re.search(pattern, text) is not None,
    "replace": lambda old, new, text: text.replace(old, new),
    "set": _set,
    "sha256sum": lambda text: hashlib.sha256(text.encode()).hexdigest(),
    "toJson": _to_json,
    "toPrettyJson": lambda value: _to_json(value, 2),
    "toString": format_value,
    "trimSuffix": lambda suffix, text: text.removesuffix(suffix),
    "trunc": lambda length, text: text[:length],
    "uniq": lambda items: list(dict.fromkeys(items)),
}


class Templates:
    """The templates of a chart, by file name. Raises TemplateError, as `render` does."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._parsed = {name: _parse(_split(text))[0] for name, text in texts.items()}
        for nodes in list(self._parsed.values()):
            blocks = (node for node in nodes if isinstance(node, Block) and node.keyword == "define")
            self._parsed |= {block.tokens[0].value: block.body for block in blocks}

    def render(self, name: str, dot: Any) -> str:
        """Return the text of a file or of a defined template."""
        return self._text(self._parsed[name], ChainMap({".": dot, "$": dot}))

    def _text(self, nodes: list[Node], variables: Variables) -> str:
        return "".join(self._node(node, variables) for node in nodes)

    def _node(self, node: Node, variables: Variables) -> str:
        if isinstance(node, str):
            return node
        if isinstance(node, Block):
            return self._block(node, variables)
        if len(node) > 1 and node[1].text in (":=", "="):
            name = node[0].text
            scope = (
                variables
                if node[1].text == ":="
                else next(candidate for candidate in variables.maps if name in candidate)
            )
            scope[name] = self._pipeline(iter(node[2:]), variables)
            return ""
        return format_value(self._pipeline(iter(node), variables))

    def _block(self, block: Block, variables: Variables) -> str:
        if block.keyword == "define":
            return ""
        start = next((n + 1 for n, token in enumerate(block.tokens) if token.text == ":="), 0)
        names = [token.text for token in block.tokens[:start] if token.kind == "path"]
        value = self._pipeline(iter(block.tokens[start:]), variables)
        if not value:
            return self._text(block.otherwise, variables.new_child())
        if block.keyword != "range":
            return self._text(
                block.body, variables.new_child({".": value} if block.keyword == "with" else {})
            )
        items = sorted(value.items()) if isinstance(value, dict) else enumerate(value)
        scopes = ({".": item} | dict(zip(reversed(names), (item, key), strict=False)) for key, item in items)
        return "".join(self._text(block.body, variables.new_child(scope)) for scope in scopes)

    def _pipeline(self, tokens: Iterator[Token], variables: Variables) -> Any:
        """Evaluate tokens up to their end, or to a closing parenthesis."""
        commands: list[list[Any]] = [[]]
        for token in tokens:
            if token.text == ")":
                break
            if token.text == "|":
                commands.append([])
            elif token.text == "(":
                commands[-1].append(self._pipeline(tokens, variables))
            else:
                commands[-1].append(self._operand(token, variables))
        piped: list[Any] = []
        for first, *operands in commands:
            arguments = (operand() if callable(operand) else operand for operand in operands)
            piped = [first(*arguments, *piped) if callable(first) else first]
        return piped[0]

    def _operand(self, token: Token, variables: Variables) -> Any:
        if token.kind == "constant":
            return token.value
        if token.kind == "path":
            variable, *names = token.text.split(".")
            value = variables[variable or "."]
            for name in filter(None, names):
                value = value.get(name)
            return value
        if token.text == "include":
            return self.render
        if token.text not in FUNCTIONS:
            raise TemplateError(f"template: {token.text!r} is not supported")
        return FUNCTIONS[token.text]


def _split(text: str) -> Iterator[str | list[Token]]:
    """Yield the literal texts and the actions, without comments."""
    at, trims = 0, False
    while (start := text.find("{{", at)) >= 0:
        action = tokens_at(text, start)
        literal = text[at:start].lstrip() if trims else text[at:start]
        yield literal.rstrip() if action.trims_before else literal
        if not action.is_comment:
            yield action.tokens
        at, trims = action.end, action.trims_after
    yield text[at:].lstrip() if trims else text[at:]


def _parse(parts: Iterator[str | list[Token]]) -> tuple[list[Node], list[Token]]:
    """Return the nodes up to `else`, `end` or the end of the text, and the action that ended them."""
    nodes: list[Node] = []
    for part in parts:
        if isinstance(part, list) and part[0].text in ("else", "end"):
            return nodes, part
        is_block = isinstance(part, list) and part[0].text in ("if", "with", "range", "define")
        nodes.append(_parse_block(part, parts) if isinstance(part, list) and is_block else part)
    return nodes, []


def _parse_block(action: list[Token], parts: Iterator[str | list[Token]]) -> Block:
    body, ending = _parse(parts)
    if not ending:
        raise TemplateError(f"template: {action[0].text} has no end")
    otherwise: list[Node] = []
    if ending[0].text == "else":
        otherwise = [_parse_block(ending[1:], parts)] if ending[1:] else _parse(parts)[0]
    return Block(action[0].text, action[1:], body, otherwise)
