"""Forecast whether the size limit will make the audit trail shorter than its age limit. There is no I/O."""

from cp.runtime.settings.schema import HistorySettings
from cp.trail.segments import Contents

# Shares of the size limit. Below the first, the rate so far says little. Above the second, one burst can fill the rest.
_TELLING, _NEARLY_FULL = 0.5, 0.8
_DAY_S = 86_400


def size_warning(contents: Contents, settings: HistorySettings, now_s: float) -> str:
    """Return a message with the remedy if changes are, or will be, deleted before their time; otherwise ""."""
    share = contents.size / settings.max_bytes
    if share < _TELLING or not contents.chunks:
        return ""
    lasts_s = max(now_s - contents.chunks[0].first_ms / 1000, 0) / share
    if lasts_s < settings.max_age:
        when = f"after {lasts_s / _DAY_S:.0f} days" if lasts_s >= 2 * _DAY_S else "within two days"
        outlook = f"at this rate, changes are deleted {when}"
    elif share >= _NEARLY_FULL:
        outlook = "once it is full, changes are deleted early"
    else:
        return ""
    return (
        f"{share:.0%} of {settings.max_size_mib} MiB are used; {outlook}, instead of after "
        f"{settings.max_age / _DAY_S:g} days. Raise history.maxSizeMib, or lower history.maxAge"
    )
