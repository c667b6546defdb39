"""Lets callers eject an instance that responds to everything with 4xx.

A caller cannot tell such an instance from its own bad requests. The instance's sidecar can, because it sees the
responses to all callers. So it marks the 4xx of an application that serves nobody, and callers count those as errors.

The filter also runs for successes, because without the gaps between them, bad requests could eject a quiet instance. If
every 4xx counted, eight bad requests would eject a healthy instance. If the instance became unready, one client could
take it from all others.

Each worker thread counts by itself. If one gets hardly any good requests, a burst of bad ones can eject a healthy
instance, but only at the proxy that sends them. A client without a proxy can see the mark. Envoy's success-rate
detector has no lower limit, so one error would eject an instance whose siblings have none.
"""

from mesh.naming import FAILING_HEADER
from xds.envoy.draft import Draft
from xds.envoy.messages import cluster, hcm

PROTOCOLS = ("http", "http2")
"""The protocols whose 4xx responses can be marked as failures. A gRPC server always responds with 200."""
ERRORS_MIN = 10
ERRORS_MAX = 300
"""The bounds for the number of consecutive errors after which 4xx responses are marked as failures.

Within them, the number is four times the longest recent run of errors that ended with a success. So an application that
usually sends many 4xx needs a longer run than one that never does.
"""
DURATION_MIN_S = 2
"""The minimum duration of a run of errors. A flood of bad requests could otherwise fit between two good ones."""
GAPS_MIN = 10
GAP_S_MAX = 5
"""A run of errors must also last GAPS_MIN times the mean gap between successes. Each gap is capped at GAP_S_MAX."""
BUSY_SUCCESSES = 50
"""After this many consecutive successes within a second, the other responses of that second are not examined."""

_METADATA = "raftmesh"
# Each worker thread has its own variables. The clock has whole seconds, and may be set back.
# An application may echo a mark from its client, or relay one that it got over a TCP route, so that is removed.
_SCRIPT = f"""\
local errors = 0
local tolerated = 0
local first_error_at = 0
local success_at = nil
local successes = 0
local gap = 0
local streak = 0

local function error_duration()
  return math.max({DURATION_MIN_S}, {GAPS_MIN} * gap)
end

-- Another thread may get all the good requests. Only statistics are shared, and an older Envoy has none in Lua.
local function shared_deadline(response)
  return response.stats and response:stats():gauge("serving_until")
end

local function is_serving_elsewhere(response, now)
  local deadline = shared_deadline(response)
  local remaining = deadline and deadline:value() - now or -1
  return remaining >= 0 and remaining <= {GAPS_MIN * GAP_S_MAX}
end

function envoy_on_response(response)
  local now = os.time()
  local is_busy = streak >= BUSY_SUCCESSES
  if is_busy and now == success_at then
    return
  end
  local headers = response:headers()
  headers:remove("{FAILING_HEADER}")
  local status = tonumber(headers:get(":status"))
  if status < 400 then
    tolerated = math.min(math.max(0.99 * tolerated, 4 * errors), {ERRORS_MAX})
    errors = 0
    streak = now == success_at and streak + 1 or 1
    successes = math.min(successes + 1, 20)
    gap = gap + (math.min(math.abs(now - (success_at or now)), {GAP_S_MAX}) - gap) / successes
    local deadline = now ~= success_at and shared_deadline(response)
    if deadline then
      deadline:set(now + math.floor(error_duration()))
    end
    success_at = now
    return
  end
  if errors == 0 then
    -- The run may have begun among the responses that were skipped.
    first_error_at = is_busy and now == success_at + 1 and success_at or now
  end
  streak = 0
  errors = errors + 1
  local is_unusual = errors >= math.max(tolerated, {ERRORS_MIN})
  local is_lasting = math.abs(now - first_error_at) > error_duration()
  if status < 500 and is_unusual and is_lasting and not is_serving_elsewhere(response, now) then
    headers:replace("{FAILING_HEADER}", "true")
    response:streamInfo():dynamicMetadata():set("{_METADATA}", "failing", "true")
  end
end
"""
_SHEDDING_SCRIPT = """\
function envoy_on_request(request)
  request:streamInfo():drainConnectionUponCompletion()
end
"""


def mark_responses(draft: Draft, *, skips_when_busy: bool = False) -> None:
    """Add an upstream filter that sets FAILING_HEADER on 4xx responses while the application returns only errors.

    Args:
        skips_when_busy: Whether BUSY_SUCCESSES applies. The routes to the cluster then need `replace_marks`.
    """
    threshold = BUSY_SUCCESSES if skips_when_busy else "math.huge"
    # In the listener, the filter would also see the proxy's own denials and rate limits.
    cluster.set_upstream_filter(draft, hcm.lua_filter(f"local BUSY_SUCCESSES = {threshold}\n{_SCRIPT}"))


def replace_marks(route_config: Draft) -> None:
    """Let routes keep only the filter's own marks, because a response that it skips may have the application's."""
    route_config.setdefault("response_headers_to_remove", []).append(FAILING_HEADER)
    # Envoy removes headers first, and adds none whose value is empty.
    mark = {"key": FAILING_HEADER, "value": f"%DYNAMIC_METADATA({_METADATA}:failing)%"}
    route_config.setdefault("response_headers_to_add", []).append({"header": mark})


def shed_connections(draft: Draft) -> None:
    """Add an upstream filter that gracefully closes each downstream connection after its next request."""
    # Unlike a drain of the listener, this can be undone, and lets open streams run to their end.
    cluster.set_upstream_filter(draft, hcm.lua_filter(_SHEDDING_SCRIPT))


def count_marked_responses(draft: Draft) -> None:
    """Make a cluster's outlier detection count responses with FAILING_HEADER as errors, in addition to 5xx."""
    # The matcher replaces Envoy's own rule for 5xx.
    server_error = {"name": ":status", "range_match": {"start": 500, "end": 600}}
    marked = {"name": FAILING_HEADER, "present_match": True}
    rules = [{"http_response_headers_match": {"headers": [header]}} for header in (server_error, marked)]
    cluster.http_options(draft)["outlier_detection"] = {"error_matcher": {"or_match": {"rules": rules}}}
