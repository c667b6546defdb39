from pathlib import Path

import pytest

from raftmesh.cli.common import save_contexts
from raftmesh.cli.errors import CommandError
from raftmesh.client.contexts import DEFAULT_ADDRESS, ContextFile, ControlPlane, address_of

PROD = ControlPlane(
    "prod", ("https://a:5682", "https://b:5682"), ca_cert_file="/ca.pem", token="t", headers={"x": "y"}
)


def test_without_a_context_file_the_local_control_plane_is_used(tmp_path: Path) -> None:
    assert ContextFile(tmp_path / "none").current().addresses == (DEFAULT_ADDRESS,)


def test_a_context_round_trips_through_a_private_file(tmp_path: Path) -> None:
    file = ContextFile(tmp_path / "dir" / "config")
    file.add(PROD, overwrite=False)
    save_contexts(file)
    assert ContextFile(file.path).current() == PROD
    assert file.path.stat().st_mode & 0o777 == 0o600


def test_adding_twice_needs_overwrite(tmp_path: Path) -> None:
    file = ContextFile(tmp_path / "config")
    file.add(PROD, overwrite=False)
    with pytest.raises(CommandError, match="already exists"):
        file.add(PROD, overwrite=False)
    file.add(ControlPlane("prod", ("http://c:5681",)), overwrite=True)
    assert [each.addresses for each in file.control_planes()] == [("http://c:5681",)]


def test_removing_the_current_context_falls_back_to_the_default_address(tmp_path: Path) -> None:
    file = ContextFile(tmp_path / "config")
    file.add(PROD, overwrite=False)
    assert file.remove("prod")
    assert not file.remove("prod")
    assert file.current().addresses == (DEFAULT_ADDRESS,)


def test_an_unknown_context_is_named(tmp_path: Path) -> None:
    with pytest.raises(CommandError, match="'nope'"):
        ContextFile(tmp_path / "config").current("nope")


@pytest.mark.parametrize("content", ["a: [", "- 1"])
def test_an_unparsable_context_file_raises_an_error_with_its_path(tmp_path: Path, content: str) -> None:
    path = tmp_path / "config"
    path.write_text(content)
    with pytest.raises(CommandError, match=str(path)):
        ContextFile(path)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("controlPlanes: 5", "Expected `array | null`, got `int` - at `$.controlPlanes`"),
        ("contexts: [x]", "at `$.contexts["),
        ("controlPlanes: [{name: p, coordinates: 7}]", "].coordinates`"),
        ("controlPlanes: [{name: p, coordinates: {apiServer: {headers: {a: b}}}}]", "apiServer.headers`"),
        ("[1", "cannot read the configuration"),
        ("[1]", "must be a YAML mapping"),
    ],
)
def test_an_invalid_context_file_is_rejected_with_the_field(tmp_path: Path, text: str, said: str) -> None:
    (tmp_path / "config").write_text(text)
    with pytest.raises(CommandError) as raised:
        ContextFile(tmp_path / "config")
    assert said in str(raised.value)


def test_saving_contexts_to_an_unwritable_path_raises_a_command_error(tmp_path: Path) -> None:
    (tmp_path / "taken").write_text("")
    file = ContextFile(tmp_path / "none")
    file.path = tmp_path / "taken" / "config"
    with pytest.raises(CommandError, match="cannot write the configuration"):
        save_contexts(file)


@pytest.mark.parametrize("text", ["nonsense", "ftp://x", "http://", "http:///x", ""])
def test_an_address_must_be_a_url_and_loses_its_trailing_slash(text: str) -> None:
    with pytest.raises(CommandError, match="must be a URL"):
        address_of(text)
    assert address_of("https://a:5682/") == "https://a:5682"


KUMACTL = """
contexts:
- {controlPlane: east, defaults: {mesh: shop}, name: work}
- {controlPlane: local, defaults: {}, name: local}
controlPlanes:
- {coordinates: {apiServer: {url: "http://localhost:5681"}}, name: local}
- coordinates:
    apiServer:
      authConf: {token: t, tenant: shop}
      authType: tokens
      headers: [{key: X-Empty}]
      skipVerify: true
      url: https://east:5682
  name: east
currentContext: %s
"""


def test_all_that_kumactl_can_write_opens(tmp_path: Path) -> None:
    (path := tmp_path / "config").write_text(KUMACTL % "work")
    current = ContextFile(path).current()
    assert (current.token, current.headers, current.skip_verify) == ("t", {"X-Empty": ""}, True)
    path.write_text("{}\n")
    assert ContextFile(path).current() == ControlPlane()


def test_a_misspelt_token_is_rejected(tmp_path: Path) -> None:
    (path := tmp_path / "config").write_text((KUMACTL % "work").replace("{token:", "{tokn:"))
    with pytest.raises(CommandError, match="must have the key `token`"):
        ContextFile(path)


@pytest.mark.parametrize("current", ["''", "east"])
def test_a_file_that_an_earlier_release_left_without_a_current_context_opens(
    tmp_path: Path, current: str
) -> None:
    """Its `remove` left none, and its `switch` named the control plane, whatever the name of its context."""
    (path := tmp_path / "config").write_text(KUMACTL % current)
    file = ContextFile(path)
    assert [each.name for each in file.control_planes()] == ["local", "east"]
    file.switch("east")
    assert file.current().token == "t"
