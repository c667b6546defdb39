"""The page about Terraform, with real replicas, the real OpenTofu or Terraform, and Kong's provider.

TOFU and TERRAFORM are the paths of the two programs, and TERRAFORM_PROVIDER_KONG_MESH is that of the provider's binary.
Without them the test is skipped, as in CI.

We have no provider of our own, which would be a second copy of every schema, in Go. Nor do we hide computed labels from
this one, because policies select by them. So the page works around its quirks.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.howto.pages import PRACTICE_CLUSTER, example, terminal

PROVIDER = "TERRAFORM_PROVIDER_KONG_MESH"
PROVIDER_VERSION = "0.8.1"


def install_offline(program: Path, provider: Path, directory: Path) -> dict[str, str]:
    """Return the environment in which `tofu` runs the program, and `init` finds the provider without a network."""
    directory.mkdir()
    (directory / "tofu").symlink_to(program)

    # The path in a mirror begins with the default registry, which differs between the two programs.
    (directory / "main.tf").write_text('provider "example" {}\n')
    environ = {"CHECKPOINT_DISABLE": "1"}
    providers = subprocess.check_output([program, "providers"], cwd=directory, env=environ, text=True)
    (registry,) = re.findall(r"provider\[([^/]+)/", providers)
    version = subprocess.check_output([program, "version"], env=environ, text=True)
    (platform,) = re.findall(r"^on (\w+)$", version, re.MULTILINE)

    mirror = directory / "mirror"
    package = mirror / registry / "kong/kong-mesh" / PROVIDER_VERSION / platform
    package.mkdir(parents=True)
    (package / "terraform-provider-kong-mesh").symlink_to(provider)
    path = os.pathsep.join((str(directory), os.path.dirname(sys.executable), os.environ["PATH"]))
    return environ | {"PATH": path, "TF_CLI_ARGS_init": f"-plugin-dir={mirror}"}


@pytest.mark.long
@pytest.mark.process
@pytest.mark.parametrize("program", ["TOFU", "TERRAFORM"])
def test_the_page_works_as_it_is_written(program: str, tmp_path: Path) -> None:
    if unset := [name for name in (program, PROVIDER) if not os.environ.get(name)]:
        pytest.skip(f"the Terraform guide is not tested: set {' and '.join(unset)} (see CONTRIBUTING.md)")
    environ = install_offline(
        Path(os.environ[program]).resolve(), Path(os.environ[PROVIDER]).resolve(), tmp_path / "tools"
    )
    with terminal(tmp_path) as shell:
        for page in (PRACTICE_CLUSTER, "howto/terraform.md"):
            for step in example(page):
                shell._replace(environ=environ).follow(step)
