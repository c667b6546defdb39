"""The default policies of a mesh that has not run `mesh update-defaults`, whose timeouts cut slow responses."""

import json

from mesh.admission.defaults import default_documents


def former_default_policies(mesh="default"):
    policies = json.loads(json.dumps(default_documents(mesh, is_3_0=False)))
    sidecars, gateways, _, retry = (policy["spec"] for policy in policies[:4])
    retry["to"][0]["default"]["http"]["perTryTimeout"] = "1m"
    for entry in (*sidecars["to"], *gateways["to"], *gateways["from"]):
        entry["default"]["http"]["streamIdleTimeout"] = "24h"
    gateways["from"][0]["default"]["idleTimeout"] = "24h"
    return policies
