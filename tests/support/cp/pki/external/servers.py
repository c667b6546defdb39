"""Authorities for tests: a real Vault (or OpenBao), an emulated AWS Private CA, and a command."""

import asyncio
import contextlib
import json
import os
import shlex
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from chaos.harness.api_client import ApiClient
from chaos.waiting import eventually
from cp.pki.certificates.x509 import new_ca
from dp.ports import free_ports
from raftmesh.demo.processes import Process
from tests.support.howto.pages import steps
from tests.support.paths import ROOT

VAULT = os.environ.get("VAULT_BINARY", "")
needs_vault = pytest.mark.skipif(
    not VAULT, reason="run `make test-vault`, or set VAULT_BINARY to the path of vault or bao"
)
ROOT_TOKEN = "root-token-of-a-test"
GUIDE = ROOT / "docs/security/ca-rotation.md"
# As in docs/security/key-rotation.md.
TRANSIT_POLICY = "".join(
    f'path "transit/{action}/raftmesh" {{ capabilities = ["update"] }}\n' for action in ("encrypt", "decrypt")
)


def environ_with(**authorities: dict[str, Any]) -> dict[str, str]:
    """The environment of a control plane with these authorities for the mesh `default`."""
    listed = [{"name": name, "meshes": ["default"], **each} for name, each in authorities.items()]
    return {"RAFTMESH_EXTERNAL_AUTHORITIES": json.dumps(listed)}


def mesh_with(kind: str, authority: str = "corp", name: str = "default", **backend: Any) -> dict[str, Any]:
    """A Mesh with an external authority."""
    backends = [{"name": "ca-1", "type": kind, "conf": {"authority": authority}, **backend}]
    return {"type": "Mesh", "name": name, "mtls": {"enabledBackend": "ca-1", "backends": backends}}


class RealVault:
    """A server that is set up by the commands of the guide. `login` may also use a transit key."""

    def __init__(self, directory: Path, client: ApiClient) -> None:
        self.client = client
        self.directory = directory
        port, _ = free_ports(2)  # it also listens on the next one
        self.address = f"http://127.0.0.1:{port}"
        flags = [
            "-dev-no-store-token",
            f"-dev-root-token-id={ROOT_TOKEN}",
            f"-dev-listen-address=127.0.0.1:{port}",
        ]
        self.process = Process("vault", [VAULT, "server", "-dev", *flags], directory / "vault.log")
        self.login = app_role(directory) | {"address": self.address}

    async def write(self, path: str, **body: Any) -> Any:
        headers = {"X-Vault-Token": ROOT_TOKEN}
        answer = await self.client.ask("POST", f"{self.address}/v1/{path}", body=body, headers=headers)
        assert answer.status < 300, (path, answer.body)
        return answer.body and answer.body.get("data")

    async def read(self, path: str) -> Any:
        headers = {"X-Vault-Token": ROOT_TOKEN}
        return (await self.client.ask("GET", f"{self.address}/v1/{path}", headers=headers)).body["data"]

    async def seal(self) -> None:
        await self.write("sys/seal")

    async def unseal(self) -> None:
        await self.write(
            "sys/unseal", key=self.process.log_path.read_text().split("Unseal Key: ")[1].split()[0]
        )

    async def prepare(self) -> None:
        async def has_started() -> bool:
            return "Root Token" in self.process.log_path.read_text()

        await eventually(has_started, "Vault runs", 120)
        await asyncio.to_thread(self._follow_guide)
        write = self.write
        await write("sys/mounts/transit", type="transit")
        await write("transit/keys/raftmesh")
        await write("sys/policies/acl/transit", policy=TRANSIT_POLICY)
        # Unlike the guide's, these credentials are the same in each run, as the recording needs.
        await write("auth/approle/role/both", token_policies="raftmesh,transit", role_id="role-id")
        await write("auth/approle/role/both/custom-secret-id", secret_id="secret-id-of-a-test")

    def _follow_guide(self) -> None:
        section = GUIDE.read_text().split("\n## Vault\n")[1].split("\n## ")[0]
        environ = {**os.environ, "VAULT_ADDR": self.address, "VAULT_TOKEN": ROOT_TOKEN}
        for step in steps(section):
            script = f'vault() {{ command {shlex.quote(VAULT)} "$@"; }}\n{step.script}'
            subprocess.run(["bash", "-ec", script], cwd=self.directory, env=environ, check=True)


def app_role(directory: Path) -> dict[str, str]:
    """The settings for the login at a RealVault."""
    (directory / "secret-id").write_text("secret-id-of-a-test\n")
    return {"roleId": "role-id", "secretIdFile": str(directory / "secret-id")}


@contextlib.asynccontextmanager
async def real_vault(directory: Path) -> AsyncIterator[RealVault]:
    async with ApiClient() as client:
        vault = RealVault(directory, client)
        await vault.process.start()
        try:
            await vault.prepare()
            yield vault
        finally:
            await vault.process.kill()


@contextlib.contextmanager
def emulated_pca() -> Iterator[str]:
    """The ARN of an active authority. moto answers all requests of botocore in this process."""
    from botocore.session import Session
    from moto import mock_aws

    with mock_aws():
        client = Session().create_client("acm-pca", region_name="eu-west-1")
        algorithm = {"SigningAlgorithm": "SHA256WITHRSA"}
        created = client.create_certificate_authority(
            CertificateAuthorityConfiguration={"KeyAlgorithm": "RSA_2048", "Subject": {"CommonName": "root"}}
            | algorithm,
            CertificateAuthorityType="ROOT",
        )
        own = {"CertificateAuthorityArn": created["CertificateAuthorityArn"]}
        issued = client.issue_certificate(
            Csr=client.get_certificate_authority_csr(**own)["Csr"],
            TemplateArn="arn:aws:acm-pca:::template/RootCACertificate/V1",
            Validity={"Type": "YEARS", "Value": 1},
            **own | algorithm,
        )
        root = client.get_certificate(CertificateArn=issued["CertificateArn"], **own)["Certificate"]
        client.import_certificate_authority_certificate(Certificate=root, **own)
        yield own["CertificateAuthorityArn"]


class Script:
    """The script of docs/security/ca-rotation.md, which signs with openssl. It fails while `broken` exists."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.broken = directory, directory / "broken"
        page = GUIDE.read_text()
        script = page.split("    #!/bin/sh\n")[1].split("\n\n")[0].replace("/etc/mesh-ca", str(directory))
        fault = f"test -e {self.broken} && echo the HSM is unplugged >&2 && exit 3\n"
        (directory / "sign.sh").write_text(fault + script)
        self.settings = {"command": ["/bin/sh", str(directory / "sign.sh")]}
        self.new_root()

    def new_root(self) -> None:
        self.pair = new_ca("corp", time.time(), 1e7, key_type="ecdsa")
        (self.directory / "ca.pem").write_bytes(self.pair.certificate)
        (self.directory / "ca.key").write_bytes(self.pair.key)
