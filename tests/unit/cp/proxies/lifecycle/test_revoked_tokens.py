"""The list of the certificates that were obtained with revoked tokens."""

from chaos.stored_resources import resource
from cp.auth.issued.holders import Holder
from cp.proxies.lifecycle.revoked_tokens import updated_entries
from mesh.kinds.security.revoked_instances import REVOKED_INSTANCES_MAX, Instance

DAY_S = 86400


def holder(name="web-1", token_id="first", **fields):
    insight = {"type": "DataplaneInsight", "mesh": "default", "name": name, **fields}
    return Holder(
        Instance("default", "east", name), resource(insight | {"metadata": {"credential": {"id": token_id}}})
    )


def test_an_entry_ends_with_its_certificates_and_its_mark_with_the_instance():
    times = {
        "lastCertificateRegeneration": "2030-01-01T00:00:00Z",
        "certificateExpirationTime": "2030-01-04T00:00:00Z",
    }
    web = holder(mTLS=times)
    (entry,) = updated_entries([], [web], [web], 0)
    assert updated_entries([entry], [], [], 3 * DAY_S - 1) == [entry]
    assert updated_entries([entry], [web], [web], 3 * DAY_S) == [entry._replace(until_s=0)]
    assert updated_entries([entry], [], [], 3 * DAY_S) == []


def test_a_second_revoked_token_replaces_the_mark():
    first, second = holder(), holder(token_id="second")
    (entry,) = updated_entries(updated_entries([], [first], [first], 0), [second], [second], 10)
    assert first.mark != entry.mark == second.mark and entry.until_s == 10 + DAY_S


def test_only_entries_in_force_count_for_the_limit():
    many = [holder(f"web-{number}") for number in range(REVOKED_INSTANCES_MAX + 1)]
    full = updated_entries([], many, many, 0)
    assert len(full) == REVOKED_INSTANCES_MAX
    assert [entry.instance for entry in updated_entries(full, many, many, DAY_S) if entry.until_s] == [
        many[-1].instance
    ]
