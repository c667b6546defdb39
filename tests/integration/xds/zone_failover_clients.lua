-- Sends requests through the filter of xds/envoy/resources/zone_failover.lua, in virtual time.

local STEP_MS = 100
local clock_ms = 1e12
local pending = {}

-- One object stands for Envoy's stream handle, stream info and dynamic metadata.
local function new_stream()
  local stream = { metadata = {} }
  function stream:timestamp() return clock_ms end
  function stream:filterContext() return { get = function() return "backend" end } end
  function stream:streamInfo() return self end
  function stream:dynamicMetadata() return self end
  function stream:set(_, key, value) self.metadata[key] = value end
  function stream:get() return self.metadata end
  return stream
end

local function respond_later(stream, subset, status, latency_ms)
  local headers = { [":status"] = tostring(status), [OUTCOME_HEADER] = subset .. "," .. latency_ms .. "," }
  function headers:get(name) return self[name] end
  function headers:remove() end
  function stream:headers() return headers end
  local due_ms = clock_ms + math.ceil(latency_ms / STEP_MS) * STEP_MS
  pending[due_ms] = pending[due_ms] or {}
  table.insert(pending[due_ms], stream)
end

-- Send ten requests a second, and return how many went to the other zone. Each zone is {status, latency in ms}.
-- With `cheap_every = N`, the own zone serves every Nth request quickly all the same.
-- With `bad_requests = K`, three of ten requests, from the Kth on, get 404 in either zone.
local function send(seconds, own_zone, other_zone)
  local sent_away = 0
  for number = 1, seconds * 1000 / STEP_MS do
    clock_ms = clock_ms + STEP_MS
    for _, stream in ipairs(pending[clock_ms] or {}) do
      envoy_on_response(stream)
    end
    local stream = new_stream()
    envoy_on_request(stream)
    local subset = stream.metadata[SUBSET_TAG] or "local"
    if subset == "remote" then
      sent_away = sent_away + 1
    end
    if own_zone.bad_requests and (number - own_zone.bad_requests) % 10 < 3 then
      respond_later(stream, subset, 404, (subset == "remote" and other_zone or own_zone)[2])
    elseif subset == "remote" then
      respond_later(stream, "remote", unpack(other_zone))
    elseif own_zone.cheap_every and number % own_zone.cheap_every == 0 then
      respond_later(stream, "local", 200, 5)
    else
      respond_later(stream, "local", unpack(own_zone))
    end
  end
  return sent_away
end
