"""The change to nsswitch.conf, and its undoing."""

from __future__ import annotations

import pytest

from dp.host.names import with_dns_first, without_added_dns

DEBIAN = "passwd: files\nhosts:   files myhostname resolve [!UNAVAIL=return] dns\nnetworks: files\n"


def test_dns_is_added_once_and_removed_again() -> None:
    changed = with_dns_first(DEBIAN)
    assert "\nhosts:   files myhostname dns resolve [!UNAVAIL=return] dns\n" in changed
    assert with_dns_first(changed) == changed
    assert without_added_dns(changed) == DEBIAN


@pytest.mark.parametrize(
    "text",
    ["", "hosts: files dns resolve\n", "# hosts: resolve\nhosts: files # resolve\n", "hosts: files dns"],
)
def test_other_files_stay_as_they_are(text: str) -> None:
    assert with_dns_first(text) == without_added_dns(text) == text


def test_a_later_change_of_the_administrator_stays() -> None:
    changed = with_dns_first(DEBIAN).replace("myhostname", "mymachines")
    assert without_added_dns(changed) == DEBIAN.replace("myhostname", "mymachines")
