"""The subset of Go templates that names need: fields, labels, functions, pipes, variables, `if` and `with`.

Parsing turns a template into closures, which are evaluated for each name. There are no loops and no recursion, so an
evaluation takes at most as many steps as the template has characters.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any

from mesh.formats.go_template_functions import FUNCTIONS, TemplateError, check_length, format_value
from mesh.formats.go_template_tokens import Token, tokens_at
from mesh.limits import TEMPLATE_CHARS_MAX

__all__ = ["AnyLabels", "Template", "TemplateError", "parse"]

_DEPTH_MAX = 30
_UNSUPPORTED = frozenset({"range", "define", "block", "template", "break", "continue", "call"})
_ROOT = object()  # the dot, where it is the object with all fields


@dataclass(slots=True)
class _Scope:
    """The data against which a template is evaluated. Variables are shared by the whole template."""

    fields: Mapping[str, str]
    labels: Mapping[str, str]
    dot: Any = _ROOT
    variables: dict[str, Any] = field(default_factory=dict)


type _Value = Callable[[_Scope], Any]
type _Part = str | _Value


@dataclass(frozen=True, slots=True)
class Template:
    parts: tuple[_Part, ...]

    def render(self, fields: Mapping[str, str], labels: Mapping[str, str]) -> str:
        """Return the text with fields and labels filled in.

        Raises TemplateError for an unknown field, an absent label, or a wrong argument of a function.
        """
        return _joined(self.parts, _Scope(fields, labels))


class AnyLabels(dict[str, str]):
    """A stand-in for a resource's labels that contains every key, so that any template can be test-rendered."""

    def __contains__(self, key: object) -> bool:
        return True

    def __missing__(self, key: str) -> str:
        return "label"


@lru_cache(maxsize=1024)
def parse(text: str) -> Template:
    """Parse a template, in one pass. Raises TemplateError."""
    if len(text) > TEMPLATE_CHARS_MAX:
        raise TemplateError(f"template: longer than {TEMPLATE_CHARS_MAX} characters")
    parser = _Parser(text)
    parts, ending = parser.parts(0)
    if ending:
        raise parser.error(f"unexpected {{{{{ending[0].text}}}}}")
    return Template(parts)


def _joined(parts: tuple[_Part, ...], scope: _Scope) -> str:
    return check_length("".join(part if isinstance(part, str) else part(scope) for part in parts))


class _Parser:
    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._trims = False  # whether the last action ended with "-}}"
        self._declared = {"$"}

    def error(self, message: str) -> TemplateError:
        return TemplateError(f"template: :{self._text.count(chr(10), 0, self._at) + 1}: {message}")

    def parts(self, depth: int) -> tuple[tuple[_Part, ...], list[Token]]:
        """Parse up to the next `end` or `else`. Return the parts, and that action's tokens or [] at the end of input.

        Raises TemplateError.
        """
        if depth > _DEPTH_MAX:
            raise self.error("nested too deeply")
        parts: list[_Part] = []
        while True:
            start = self._text.find("{{", self._at)
            literal = self._text[self._at : start if start >= 0 else None]
            literal = literal.lstrip() if self._trims else literal
            if start < 0:
                self._at = len(self._text)
                return (*parts, literal), []
            self._at = start
            action = tokens_at(self._text, start)
            parts.append(literal.rstrip() if action.trims_before else literal)
            self._at, self._trims = action.end, action.trims_after
            tokens = action.tokens
            if action.is_comment:
                continue
            first = tokens[0].text if tokens else ""
            if first in ("end", "else"):
                return tuple(parts), tokens
            parts.append(self._branch(tokens, depth) if first in ("if", "with") else self._action(tokens))

    def _action(self, tokens: list[Token]) -> _Value:
        name = tokens[0].text if len(tokens) > 1 and tokens[1].text in (":=", "=") else ""
        if not name:
            return _shown(_Pipeline(self, tokens).parsed())
        return self._assignment(name, tokens)

    def _assignment(self, name: str, tokens: list[Token]) -> _Value:
        value = _Pipeline(self, tokens[2:]).parsed()
        if tokens[1].text == ":=":
            self._declared.add(name)
        self.expect_declared(name)

        def assign(scope: _Scope) -> str:
            scope.variables[name] = value(scope)
            return ""

        return assign

    def expect_declared(self, name: str) -> None:
        if name not in self._declared:
            raise self.error(f'undefined variable "{name}"')

    def _branch(self, tokens: list[Token], depth: int) -> _Value:
        """Parse an `if` or `with` block up to its `end`, and return its evaluator."""
        is_with = tokens[0].text == "with"
        condition = _Pipeline(self, tokens[1:]).parsed()
        then, ending = self.parts(depth + 1)
        otherwise: tuple[_Part, ...] = ()
        if len(ending) > 1:  # else if
            otherwise = (self._branch(ending[1:], depth + 1),)
        elif ending and ending[0].text == "else":
            otherwise, ending = self.parts(depth + 1)
        if not ending:
            raise self.error("unexpected EOF")

        def choose(scope: _Scope) -> str:
            value = condition(scope)
            if not value:
                return _joined(otherwise, scope)
            return _joined(then, replace(scope, dot=value) if is_with else scope)

        return choose


class _Pipeline:
    """Parses the tokens of one action, or of its part in parentheses."""

    def __init__(self, parser: _Parser, tokens: list[Token]) -> None:
        self._parser = parser
        self._tokens = tokens
        self._next = 0

    def parsed(self) -> _Value:
        value = self._commands(0)
        if self._next < len(self._tokens):
            raise self._parser.error(f'unexpected "{self._tokens[self._next].text}" in command')
        return value

    def _peek(self) -> str:
        """Return the next punctuation token without consuming it: "" for an operand, and ")" at the end."""
        token = self._tokens[self._next] if self._next < len(self._tokens) else Token("mark", ")")
        return token.text if token.kind == "mark" else ""

    def _commands(self, depth: int) -> _Value:
        if depth > _DEPTH_MAX:
            raise self._parser.error("nested too deeply")
        value = self._command(depth, None)
        while self._next < len(self._tokens) and self._peek() == "|":
            self._next += 1
            value = self._command(depth, value)
        return value

    def _command(self, depth: int, piped: _Value | None) -> _Value:
        """Parse one pipeline stage: a value or a function call. A piped value becomes the call's last argument."""
        function = ""
        if self._next < len(self._tokens) and self._tokens[self._next].kind == "function":
            function = self._function()
        arguments = []
        while self._peek() in ("", "("):
            arguments.append(self._operand(depth))
        if function:
            return _call(function, (*arguments, piped) if piped else tuple(arguments))
        if not arguments:
            raise self._parser.error("missing value for command")
        if piped:
            raise self._parser.error("non executable command in pipeline")
        if len(arguments) > 1:
            raise self._parser.error("can't give argument to non-function")
        return arguments[0]

    def _function(self) -> str:
        name = self._tokens[self._next].text
        self._next += 1
        if name in _UNSUPPORTED:
            raise self._parser.error(f'"{name}" is not supported in names')
        if name not in FUNCTIONS and name not in ("and", "or", "label"):
            raise self._parser.error(f'function "{name}" not defined')
        return name

    def _operand(self, depth: int) -> _Value:
        token = self._tokens[self._next]
        if token.kind == "function":
            return _call(self._function(), ())
        self._next += 1
        if token.kind == "mark":
            value = self._commands(depth + 1)
            if self._next >= len(self._tokens):
                raise self._parser.error("unclosed left paren")
            self._next += 1
            return value
        if token.kind == "constant":
            constant = token.value
            return lambda scope: constant
        variable, *names = token.text.split(".")
        if variable:
            self._parser.expect_declared(variable)
        return _path(variable, [name for name in names if name])


def _path(variable: str, names: list[str]) -> _Value:
    """Return an evaluator for a field path such as `.Name` or `$x.Name`.

    Args:
        variable: The start of the path: a variable's name, "$" for the root object, or "" for the dot.
    """

    def find(scope: _Scope) -> Any:
        value = scope.dot if not variable else _ROOT if variable == "$" else scope.variables.get(variable)
        for name in names:
            if value is not _ROOT:
                raise TemplateError(
                    f"can't evaluate field {name}: {format_value(value)[:60]!r} has no fields"
                )
            if name not in scope.fields:
                known = ", ".join(f".{field_name}" for field_name in sorted(scope.fields))
                raise TemplateError(f"unknown field .{name}; available fields: {known}")
            value = scope.fields[name]
        return value

    return find


def _shown(value: _Value) -> _Value:
    """Wrap an evaluator so that it returns its value as printed text."""

    def show(scope: _Scope) -> str:
        result = value(scope)
        if result is _ROOT:
            raise TemplateError("dot is not a string; select one of its fields")
        return format_value(result)

    return show


def _call(name: str, arguments: tuple[_Value, ...]) -> _Value:
    def call(scope: _Scope) -> Any:
        if name in ("and", "or"):
            if not arguments:
                raise TemplateError(f"wrong number of arguments for {name}")
            return _first(arguments, scope, wanted=name == "or")
        values = [argument(scope) for argument in arguments]
        if any(value is _ROOT for value in values):
            raise TemplateError(f"{name}: dot is not a string; select one of its fields")
        try:
            return _label(scope, *values) if name == "label" else FUNCTIONS[name](*values)
        except TypeError:
            raise TemplateError(f"wrong number of arguments for {name}") from None

    return call


def _first(arguments: tuple[_Value, ...], scope: _Scope, *, wanted: bool) -> Any:
    """The first value that is true (`or`) or false (`and`), or else the last one."""
    value = None
    for argument in arguments:
        value = argument(scope)
        if bool(value) is wanted:
            break
    return value


def _label(scope: _Scope, key: Any) -> str:
    if key not in scope.labels:
        raise TemplateError(f'label "{key}" is not set')
    return scope.labels[key]
