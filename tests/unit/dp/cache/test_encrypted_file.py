"""Only this host, with its secret, reads the file, and only as it was written."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dp.cache import encrypted_file
from dp.cache.encrypted_file import create_secret, host_key, read, write
from dp.cache.former_format import read_first_chunk
from dp.errors import BadInput

KEY, CHUNKS = bytes(32), [b"private key", b"listener"]


def test_it_needs_the_secret_and_the_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def key(machine: str, secret: str) -> bytes:
        encrypted_file.MACHINE_ID.write_text(machine)
        return host_key(create_secret(tmp_path / secret))

    monkeypatch.setattr(encrypted_file, "MACHINE_ID", tmp_path / "machine-id")
    path = tmp_path / "file"
    write(path, key("a", "first"), CHUNKS)
    assert b"private" not in path.read_bytes()
    assert {each.stat().st_mode & 0o777 for each in (path, tmp_path / "first")} == {0o600}
    assert list(read(path, key("a", "first"))) == CHUNKS
    for other in (key("b", "first"), key("a", "second")):
        with pytest.raises(ValueError, match="another host or with a different key"):
            next(read(path, other))
    with pytest.raises(BadInput, match="at least 32 random bytes"):
        host_key(encrypted_file.MACHINE_ID)


def test_each_flipped_bit_and_each_truncation_is_noticed(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write(path, KEY, CHUNKS)
    whole = path.read_bytes()
    for at in range(len(whole)):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            path.write_bytes(damaged)
            with pytest.raises(ValueError, match="is corrupt"):
                list(read(path, KEY))


def test_a_write_that_fails_leaves_the_old_file(tmp_path: Path) -> None:
    def failing() -> Iterator[bytes]:
        yield b"new"
        raise OSError("full")

    write(tmp_path / "file", KEY, CHUNKS)
    with pytest.raises(OSError, match="full"):
        write(tmp_path / "file", KEY, failing())
    assert [list(read(each, KEY)) for each in tmp_path.iterdir()] == [CHUNKS]


def test_a_token_file_that_libsodium_wrote_is_read() -> None:
    written = bytes.fromhex(
        "4bb2c35b1f8e68128da4384e7ccdbdf55a2111d3349159fb0000002d0dfb87dda9e4c890dc5931928bd2e8e2d9442d32233815"
        "ae42d57f50dfc97975d86b359c9aafae1d365e42f2e4"
    )
    assert read_first_chunk(written, KEY) == b'{"token": "a renewed token"}'
    for at in (*range(24), *range(28, len(written))):
        for damaged in (written[:at], written[:at] + bytes([written[at] ^ 1]) + written[at + 1 :]):
            with pytest.raises(ValueError):
                read_first_chunk(damaged, KEY)
