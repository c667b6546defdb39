"""A replica checks Rego with the real OPA, which uses neither the network nor other files."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from dp.opa.rego import Module, RegoError, check_modules
from tests.support.policies.opa import OPA, needs_opa

pytestmark = [pytest.mark.process, needs_opa]


def check_with_schema(url: str, rule: str = "allow if input.user") -> None:
    rego = f'package a\n\n# METADATA\n# schemas:\n# - input: {{"$ref": "{url}"}}\n{rule}\n'
    check_modules(OPA, [Module("a", rego)], 30)


def test_a_schema_is_not_fetched() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        check_with_schema(f"http://127.0.0.1:{server.getsockname()[1]}/schema.json")
        with pytest.raises(BlockingIOError):
            server.accept()


def test_a_schema_file_is_not_opened(tmp_path: Path) -> None:
    check_with_schema((tmp_path / "absent.json").as_uri(), "allow { input.user }")


def test_a_module_with_annotations_is_still_compiled(tmp_path: Path) -> None:
    with pytest.raises(RegoError, match="line 6: undefined function"):
        check_with_schema((tmp_path / "absent.json").as_uri(), "allow if absent(1)")
