-- A circuit breaker for the caller's own zone (ADR 274). Each worker thread has one for each cluster.
-- zone_failover.py defines LB_METADATA, SUBSET_TAG and OUTCOME_HEADER.

-- A subset is bad if three quarters of its last responses are. So neither one failing instance makes it bad, nor does a
-- cheap path such as /health make it good.
local WINDOW = 14
local QUANTILE = 0.25
-- A subset stalls while it answers less than a third of its requests: each adds one, and each response takes off three.
local UNANSWERED_MIN = 6
local UNANSWERED_MAX = 12
local RESPONSE_CREDIT = 3
local REQUESTS_BETWEEN_TRIALS = 6
local SLOW_FACTOR = 2
local SLOW_MARGIN_MS = 200
-- A short pause or a burst of bad requests moves no traffic.
local GRACE_MS = 1000
local HANG_MS = 5000
local TRIAL_INTERVAL_MS = 10000
local URGENT_TRIAL_INTERVAL_MS = 1000
local REMOTE_EXPIRY_MS = 60000
-- Each trial in a failing zone costs a request that the own zone might have served.
local FAILED_REMOTE_EXPIRY_MS = 600000
-- With three bad requests of ten, a longer run occurs once in 50,000.
local CLIENT_ERRORS_MAX = 8
local CLIENT_ERROR_EXPIRY_MS = 600000
-- The first request to another zone also waits for a new connection.
local BASELINE_TRIALS = 3
local BASELINE_RESPONSES_MIN = WINDOW / 2
local FAILED = math.huge
-- The statuses that Envoy's outlier detection also counts as errors.
local GRPC_ERRORS = { ["2"] = true, ["4"] = true, ["12"] = true, ["13"] = true, ["14"] = true, ["15"] = true }
local GRPC_PERMISSION_DENIED = "7"

local function new_subset(name)
  return {
    name = name,
    latencies = {},
    quantile_ms = FAILED,
    unanswered = 0,
    client_errors = 0,
    skipped = math.huge,
    tried_at = 0,
    used_at = 0,
  }
end

local breakers = {}

-- Return the breaker of the cluster that a request's route has chosen.
local function breaker_of(stream)
  local cluster = stream:filterContext():get("cluster")
  if not breakers[cluster] then
    breakers[cluster] = {
      home = new_subset("local"),
      remote = new_subset("remote"),
      baseline_ms = nil,
      baseline_trials = 0,
      longest_ms = 0,
      bad_since = nil,
      client_error_at = {},
    }
  end
  return breakers[cluster]
end

-- The clock may be set back.
local function elapsed_ms(since, now)
  return math.abs(now - since)
end

local function stall_ms(subset, now)
  return subset.unanswered >= UNANSWERED_MIN and elapsed_ms(subset.stalled_at, now) or 0
end

-- Return the lower quartile of recent latencies, or the time for which responses have been missing; nil at first.
local function latency_ms(subset, now)
  if #subset.latencies == 0 then
    return nil
  end
  return math.max(subset.quantile_ms, stall_ms(subset, now))
end

local function is_slower(latency, other)
  return latency > SLOW_FACTOR * other + SLOW_MARGIN_MS
end

local function begin_trial(subset, interval_ms, now)
  subset.skipped = subset.skipped + 1
  -- At a low rate, the interval alone would make each request a trial.
  if subset.skipped <= REQUESTS_BETWEEN_TRIALS or elapsed_ms(subset.tried_at, now) < interval_ms then
    return false
  end
  subset.skipped = 0
  subset.tried_at = now
  subset.used_at = now
  return true
end

local function is_home_bad(breaker, home_ms, now)
  -- A service that has always been slow, in all zones, is healthy.
  if not is_slower(home_ms, breaker.baseline_ms or GRACE_MS) then
    breaker.bad_since = nil
    return false
  end
  breaker.bad_since = breaker.bad_since or now
  return elapsed_ms(breaker.bad_since, now) >= GRACE_MS
end

local function remote_latency_ms(breaker, now)
  -- A zone that hangs never gets a latency.
  if #breaker.remote.latencies == 0 and breaker.remote.unanswered > 0 then
    return FAILED
  end
  return latency_ms(breaker.remote, now)
end

-- A thread whose first requests met a slow zone would take that for normal, so it asks another zone a few times.
local function begin_baseline_trial(breaker, remote_ms, now)
  local is_always_slow = #breaker.home.latencies >= BASELINE_RESPONSES_MIN and is_slower(breaker.baseline_ms or 0, 0)
  if not is_always_slow or remote_ms == FAILED or breaker.baseline_trials == BASELINE_TRIALS then
    return false
  end
  if not begin_trial(breaker.remote, URGENT_TRIAL_INTERVAL_MS, now) then
    return false
  end
  breaker.baseline_trials = breaker.baseline_trials + 1
  return true
end

-- Return the subset for a request; nil to leave the choice to Envoy's priorities.
local function choose_subset(breaker, now)
  local home_ms = latency_ms(breaker.home, now) or stall_ms(breaker.home, now)
  local remote_ms = remote_latency_ms(breaker, now)
  -- Ejections must not move requests to zones that serve none of them.
  local default = remote_ms == FAILED and breaker.home or nil
  if not is_home_bad(breaker, home_ms, now) then
    return begin_baseline_trial(breaker, remote_ms, now) and breaker.remote or default
  end
  if remote_ms and is_slower(home_ms, remote_ms) then
    return begin_trial(breaker.home, TRIAL_INTERVAL_MS, now) and breaker.home or breaker.remote
  end
  -- A wait that has ended well before, as in a long poll, is no hang.
  if is_slower(home_ms - HANG_MS, breaker.longest_ms) then
    return begin_trial(breaker.remote, URGENT_TRIAL_INTERVAL_MS, now) and breaker.remote or default
  end
  -- A slow response is better than a trial that will probably fail.
  if remote_ms ~= FAILED and begin_trial(breaker.remote, TRIAL_INTERVAL_MS, now) then
    return breaker.remote
  end
  return default
end

-- Note a response's status, and return whether it is a 4xx that says nothing about its zone.
local function is_client_error(breaker, subset, status, now)
  if status < 400 or status >= 500 then
    subset.client_errors = 0
    return false
  end
  subset.client_errors = subset.client_errors + 1
  if subset == breaker.home then
    breaker.client_error_at[status] = now
    return true
  end
  local is_usual = elapsed_ms(breaker.client_error_at[status] or 0, now) < CLIENT_ERROR_EXPIRY_MS
  -- A long run shows a zone that denies the caller, or serves nothing.
  return is_usual and subset.client_errors <= CLIENT_ERRORS_MAX
end

local function has_failed(breaker, subset, status, grpc_status)
  if status >= 500 or GRPC_ERRORS[grpc_status] then
    return true
  end
  -- A denial at home must stand, so it is no reason to fail over.
  if subset == breaker.home then
    return false
  end
  if status == 403 or grpc_status == GRPC_PERMISSION_DENIED then
    return true
  end
  -- A quick 404 is no better than a slow success, and no evidence that the other zone works at all.
  local home_serves = breaker.home.quantile_ms < FAILED and breaker.home.unanswered < UNANSWERED_MIN
  return status >= 400 and (home_serves or breaker.remote.quantile_ms == FAILED)
end

local function record(breaker, subset, latency, now)
  -- The latencies from before a stall would make a late response look like a recovery.
  if stall_ms(subset, now) > SLOW_MARGIN_MS then
    subset.latencies = {}
  end
  table.insert(subset.latencies, 1, latency)
  subset.latencies[WINDOW + 1] = nil
  local sorted = { unpack(subset.latencies) }
  table.sort(sorted)
  subset.quantile_ms = sorted[math.ceil(#sorted * QUANTILE)]
  -- A good trial is repeated immediately, because a recovery takes several.
  if not is_slower(latency, breaker.baseline_ms or GRACE_MS) then
    subset.tried_at = 0
    subset.skipped = math.huge
  end
  subset.used_at = now
  if latency < FAILED then
    breaker.baseline_ms = math.min(latency, breaker.baseline_ms or FAILED)
  end
  if subset == breaker.home and latency < FAILED then
    breaker.longest_ms = math.max(latency, breaker.longest_ms)
  end
end

function envoy_on_request(request)
  local breaker = breaker_of(request)
  local now = request:timestamp()
  local expiry_ms = remote_latency_ms(breaker, now) == FAILED and FAILED_REMOTE_EXPIRY_MS or REMOTE_EXPIRY_MS
  if breaker.remote.used_at > 0 and elapsed_ms(breaker.remote.used_at, now) > expiry_ms then
    breaker.remote = new_subset(breaker.remote.name)
  end
  local subset = choose_subset(breaker, now)
  if subset then
    request:streamInfo():dynamicMetadata():set(LB_METADATA, SUBSET_TAG, subset.name)
  end
  -- No script runs when a client gives up, so a request counts as unanswered from its start.
  local intended = subset or breaker.home
  intended.unanswered = math.min(intended.unanswered + 1, UNANSWERED_MAX)
  if intended.unanswered == UNANSWERED_MIN then
    intended.stalled_at = now
  end
end

function envoy_on_response(response)
  local breaker = breaker_of(response)
  local headers = response:headers()
  local name, duration, mark = (headers:get(OUTCOME_HEADER) or ""):match("^(%a+),([^,]*),(.*)$")
  headers:remove(OUTCOME_HEADER)
  -- There is no name if the proxy has responded without choosing an endpoint.
  if name then
    local subset = name == breaker.remote.name and breaker.remote or breaker.home
    local status = tonumber(headers:get(":status"))
    local now = response:timestamp()
    if mark ~= "true" and is_client_error(breaker, subset, status, now) then
      -- Repeat an inconclusive trial soon, unless the zone seems to answer everything like this.
      if subset.client_errors <= CLIENT_ERRORS_MAX then
        subset.tried_at = 0
      end
    else
      local is_error = mark == "true" or has_failed(breaker, subset, status, headers:get("grpc-status"))
      record(breaker, subset, not is_error and tonumber(duration) or FAILED, now)
    end
  end
  local selector = response:streamInfo():dynamicMetadata():get(LB_METADATA) or {}
  local intended = selector[SUBSET_TAG] == breaker.remote.name and breaker.remote or breaker.home
  intended.unanswered = math.max(intended.unanswered - RESPONSE_CREDIT, 0)
end
