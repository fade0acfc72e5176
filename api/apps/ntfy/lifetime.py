"""How long a message to a topic lives, if its sender asks for a TTL."""

from api.apps.ntfy.posting import UNCACHED_S, NtfyParams
from node.admission import Admission, PostedRecord
from node.apps.alerts.scheduling.plan_errors import of_ttl
from node.inputs.duration import duration_s
from validator import Verdict


def requested_ttl(params: NtfyParams, admission: Admission) -> tuple[int | None, str]:
    """Return the TTL in seconds, or else None and why it cannot be followed, if there is one.

    The header `TTL` does not count. Web Push requires it, and its senders ask for anything from 0 to weeks.
    """
    if not (text := params.text("dayfly-ttl") or params.query.get("ttl", "").strip()):
        return None, ""
    if isinstance(verdict := admission.label_of(PostedRecord("", ttl=text)), Verdict):
        return None, verdict.reason
    ttl_s = int(duration_s(text))
    if params.value("delay") and (too_short := of_ttl(ttl_s * 1000)):
        return None, too_short.reason
    if params.forbids_cache():
        return None, f"ttl: with `Cache: no`, a message lives for {UNCACHED_S}s" if ttl_s < UNCACHED_S else ""
    # Polls leave out a message with exactly that TTL (`is_uncached`).
    return ttl_s - 1 if ttl_s == UNCACHED_S else ttl_s, ""
