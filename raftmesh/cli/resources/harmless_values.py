"""The forms of text that are evidently no credential. Anything else may be one. Pure."""

import base64
import json
import re
from urllib.parse import parse_qsl

from mesh.redaction import CREDENTIALS_IN_URL

# Longer texts of plain words may be passphrases.
WORDS_MAX = 3
_WORD = re.compile(r"[^\W_]+")
_PLAIN = re.compile(
    r"[A-Z]?[a-z]{1,13}|[A-Z]{1,13}|[A-Z]?[a-z]{2,13}(?:[A-Z][a-z]{2,13}){1,4}"
    r"|\d{1,5}(?:m?s|[mhd])?|[vh]\d{1,2}|(?i:http[123]|ipv[46]|k8s|utf8|base64)"
)
_UNPRONOUNCEABLE = re.compile(r"[b-df-hj-np-tv-xz]{6}")
_SUGGESTS_CREDENTIAL = re.compile(
    r"auth(?!or(?!i[sz]))|(?<!by)pass(?!through)|pwd|secret|cred|cookie|session|bearer|basic\s|token|jwt|hmac|login"
    r"|licen[cs]e|private|signature|key|(?<![a-z])(?:pw|pin|otp|psk|sid|sig|[ps]k)(?![a-z])",
    re.IGNORECASE,
)
_STANDARD_HEADER = re.compile(
    r"accept(-\w+)?|access-control-[\w-]+|cache-control|content-(type|language|encoding|security-policy)|host|origin"
    r"|(permissions|referrer|cross-origin-\w+)-policy|strict-transport-security|user-agent|vary",
    re.IGNORECASE,
)
# An argument in quotes, as in CEL, may be a credential.
_OPERATOR = re.compile(r"%[A-Z][A-Z_0-9]*(?:\([\w:?.,%/ -]{0,200}\))?(?::\d+)?%")
# Envoy's names of types and of rate limits, its numeric settings, and the field for the name of a header.
_ENVOY_TERM = re.compile(
    r"(?:type\.googleapis\.com/|\b)envoy\.[\w.]+|token_?bucket|max_?tokens|tokens_?per_?fill"
    r"|(?:(?<=bytes: )|(?<=size: ))\d+|\bkey(?=\"?:[^:]{1,100}\bvalue\"?:)",
    re.IGNORECASE,
)
_LITERAL = re.compile(r"\"[^\"\n]*\"|'[^'\n]*'")
_PUBLIC_PEM = re.compile(r"(?:\s*-----BEGIN (CERTIFICATE|PUBLIC KEY)-----[\w+/=\s]+-----END \1-----)+\s*")
_PUBLIC_JWK = frozenset(
    {"kty", "use", "key_ops", "alg", "kid", "x5c", "x5t", "x5t#S256", "n", "e", "crv", "x", "y"}
)
_REDIS_FRAME = re.compile(r"^\*1\r\n\$\d+\r\n")


def is_public_key(text: str) -> bool:
    """Return whether a text has only certificates and public keys, in PEM or as a JSON Web Key Set."""
    try:
        key_set = json.loads(text)
        return key_set.keys() == {"keys"} and all(key.keys() <= _PUBLIC_JWK for key in key_set["keys"])
    except ValueError, AttributeError, TypeError, RecursionError:
        return _PUBLIC_PEM.fullmatch(text) is not None


def is_harmless_value(text: str, name: str) -> bool:
    """Return whether the value of a header, tag or parameter is a few plain words, or Envoy's operators."""
    literal = _OPERATOR.sub(" ", text)
    if _STANDARD_HEADER.fullmatch(name):
        # The headers of CORS list the names of other headers.
        return _is_plain(re.sub(r"(?i)max-age=\d+|\b(authorization|cookie|private)\b", "", literal))
    words = _WORD.findall(literal)
    return not words or (len(words) <= WORDS_MAX and _is_plain(literal) and not suggests_credential(name))


def is_harmless_format(text: str) -> bool:
    """Return whether the format of a log has only plain words between Envoy's operators."""
    return _is_plain(_OPERATOR.sub(" ", text))


def is_harmless_payload(text: str) -> bool:
    """Return whether what a health check sends or expects is one word, such as PING. An argument may be a password."""
    commands = (_REDIS_FRAME.sub("", form) for form in (text, decoded(text)))
    return any(len(_WORD.findall(command)) == 1 and _is_plain(command) for command in commands)


def is_harmless_url(text: str) -> bool:
    """Return whether a URL has no user, and only harmless values in its query."""
    query = parse_qsl(text.partition("?")[2], keep_blank_values=True)
    return "@" not in text and all(
        _is_plain(name) and is_harmless_value(value, name) for name, value in query
    )


def is_harmless_code(text: str) -> bool:
    """Return whether Envoy configuration, Lua or Rego has only plain words, and only short string literals."""
    rest = _ENVOY_TERM.sub(" ", _OPERATOR.sub(" ", text))
    literals = (literal[1:-1] for literal in _LITERAL.findall(rest))
    return _is_plain(rest) and all(
        len(re.findall(r"[\w.]+", literal.removeprefix("x-"))) <= WORDS_MAX for literal in literals
    )


def suggests_credential(text: str) -> bool:
    """Return whether a text has a word that announces a credential, which may then be as plain as any word."""
    return _SUGGESTS_CREDENTIAL.search(text) is not None


def decoded(text: str) -> str:
    """Return the text that is encoded in base64; any other as it is."""
    try:
        return base64.b64decode("".join(text.split()), validate=True).decode()
    except ValueError:
        return text


def _is_plain(text: str) -> bool:
    if suggests_credential(text) or CREDENTIALS_IN_URL.search(text):
        return False
    return all(_PLAIN.fullmatch(word) and not _UNPRONOUNCEABLE.search(word) for word in _WORD.findall(text))
