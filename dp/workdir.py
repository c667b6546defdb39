"""The private directory of one proxy, with its bootstrap (which contains the token) and Envoy's admin socket.

Its parent may be writable by all users (/tmp), so the directory must belong to us: another user who created it first
could read the token, or answer in place of Envoy. A lock prevents a second runner of the same proxy, whose Envoy
would replace the socket of the first.
"""

import contextlib
import fcntl
import os
import stat
from collections.abc import Iterator
from pathlib import Path

from dp.errors import BadInput, Busy, Unwritable
from raftmesh_base import private_files

BOOTSTRAP = "bootstrap.yaml"
TOKEN = "current.token"
TOKEN_SECRET = "token-source.json"
LOCK = "lock"
# Longer ones leave no room for the names of sockets, of which Linux takes 107 bytes.
PATH_BYTES_MAX = 85
# Kuma cuts what comes before ".sock" here.
STEM_CHARS_MAX = 98


def socket_in(directory: Path, stem: str) -> str:
    """Return the path of a socket, cut in the same way as by the control plane."""
    return f"{directory}/{stem}"[:STEM_CHARS_MAX] + ".sock"


@contextlib.contextmanager
def work_dir(path: Path) -> Iterator[Path]:
    """Create the directory (mode 0700) if it does not exist, and hold its lock. Raises BadInput, Busy."""
    if len(os.fsencode(path)) > PATH_BYTES_MAX:
        raise BadInput(
            f"--work-dir {path}: has more than {PATH_BYTES_MAX} bytes, so socket paths in it would be too long; use a "
            "shorter one"
        )
    with locked_dir(path, "--work-dir"):
        yield path


@contextlib.contextmanager
def locked_dir(path: Path, option: str) -> Iterator[Path]:
    """Create a private directory if it does not exist, and hold its lock. Raises BadInput, Busy.

    Args:
        option: The flag that names the directory, for error messages.
    """
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with contextlib.suppress(FileExistsError):
            path.mkdir(mode=0o700)
        _check_ours(path, path.lstat(), option)
        descriptor = _open_lock(path / LOCK)
    except OSError as error:
        raise BadInput(f"{option} {path}: {error.strerror}") from None
    with open(descriptor) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            process = lock.read().strip() or "unknown"
            raise Busy(
                f"{option} {path}: another `raftmesh dp run` (process {process}) runs this proxy; "
                f"stop it first, or use another --name or {option}"
            ) from None
        # The lock holds without the process ID, also on a full or read-only disk.
        with contextlib.suppress(OSError):
            os.ftruncate(descriptor, 0)
            os.write(descriptor, str(os.getpid()).encode())
        yield path


def _open_lock(path: Path) -> int:
    """Open a lock file; only for reading if its directory has become read-only since an earlier run."""
    try:
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except OSError:
        if not path.exists():
            raise
        return os.open(path, os.O_RDONLY | os.O_NOFOLLOW)


def runner_process(path: Path) -> int:
    """Return the process ID of the runner that has this work directory. Raises BadInput if there is none."""
    with contextlib.suppress(OSError, ValueError), open(path / LOCK) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            if (process := int(lock.read())) > 0:
                return process
    raise BadInput(
        f"--work-dir {path}: no `raftmesh dp run` of this user has this directory; specify its own"
    )


def _check_ours(path: Path, status: os.stat_result, option: str) -> None:
    if not stat.S_ISDIR(status.st_mode):
        raise BadInput(f"{option} {path}: is not a directory; remove it, or use another one")
    if status.st_uid != os.geteuid():
        raise BadInput(
            f"{option} {path}: belongs to user {status.st_uid}, who could read the proxy's token; "
            "remove it, or use another one"
        )
    if status.st_mode & 0o022:
        raise BadInput(
            f"{option} {path}: other users can write to it; run `chmod 700 {path}`, or use another one"
        )


def replace_link(path: Path, target: str) -> None:
    """Point a symbolic link at a target, with one rename. Raises OSError."""
    new = path.with_suffix(".new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(path)


def write_bootstrap(directory: Path, bootstrap: bytes) -> Path:
    """Write the bootstrap. Returns its path. Raises Unwritable."""
    return write_private(directory / BOOTSTRAP, bootstrap)


def write_token(path: Path, token: str) -> None:
    """Replace the token that Envoy reads; on a full disk, within the blocks that the file has. Raises Unwritable."""
    try:
        write_private(path, token.encode())
    except Unwritable as unwritable:
        try:
            with open(path, "r+b", buffering=0) as file:
                size = os.fstat(file.fileno()).st_size
                # The file grows first, so that a failure leaves the former token.
                padded = token.encode().ljust(size)
                if os.pwrite(file.fileno(), b" " * (len(padded) - size), size) < len(padded) - size:
                    raise unwritable
                os.pwrite(file.fileno(), padded, 0)
                # Envoy sends the content as it is.
                file.truncate(len(token.encode()))
        except OSError:
            raise unwritable from None


def write_private(path: Path, content: bytes) -> Path:
    """Write a new file that only the owner can read, in place of an old one. Raises Unwritable."""
    try:
        private_files.write_private(path, content, durable=False)
    except OSError as error:
        raise Unwritable(
            f"--work-dir: {path} cannot be written: {error.strerror}; free up space, or use another one"
        ) from None
    return path
