"""The variables in files of documents, `{{ NAME }}`, which `-v` sets."""

import re

# The keywords belong to the Go templates in a MeshIdentity or a HostnameGenerator.
VARIABLE = re.compile(r"\{\{\s*(?!(?:else|end)\s*\}\})([A-Za-z_][\w.-]*)\s*\}\}")


def escape_variables(text: str) -> str:
    """Escape what looks like a variable, so that `apply` reads printed text back. It must be in double quotes."""
    return VARIABLE.sub(lambda match: f"{{\\u007b{match[0][2:]}", text)
