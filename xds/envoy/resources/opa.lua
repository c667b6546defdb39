-- Turns the check request of Envoy's external authorization into the input that OPA's Envoy plugin would make, and the
-- decision into a status. SETTINGS precedes this file. If the script fails, the route responds with 500.

local ESCAPES = { ['"'] = '\\"', ["\\"] = "\\\\" }
for byte = 0, 31 do
  ESCAPES[string.char(byte)] = string.format("\\u%04x", byte)
end
-- Envoy has added or replaced them on the way here.
local NOT_OF_CLIENT = {
  ["x-raftmesh-opa"] = true, ["x-envoy-internal"] = true, ["x-envoy-expected-rq-timeout-ms"] = true,
  ["x-forwarded-for"] = true, ["content-length"] = true, [":scheme"] = true,
  ["x-raftmesh-opa-type"] = true, ["content-type"] = true, ["x-raftmesh-opa-upgrade"] = true,
}

-- Everything from the request passes through here.
local function quote(text)
  return '"' .. text:gsub('[%z\1-\31"\\]', ESCAPES) .. '"'
end

local function object(members)
  local parts = {}
  for name, json in pairs(members) do
    parts[#parts + 1] = quote(name) .. ":" .. json
  end
  return "{" .. table.concat(parts, ",") .. "}"
end

local function character(hex)
  return string.char(tonumber(hex, 16))
end

local function unescape(text)
  return (text:gsub("%%(%x%x)", character))
end

-- Returns nil for a dot segment: the application may resolve it to a path that the policy has not seen.
local function parse_path(path)
  local segments = {}
  for segment in (unescape(path):gsub("^/+", "") .. "/"):gmatch("([^/]*)/") do
    if segment == "." or segment == ".." then
      return nil
    end
    segments[#segments + 1] = quote(segment)
  end
  return "[" .. table.concat(segments, ",") .. "]"
end

local function parse_query(query)
  local lists = {}
  for pair in query:gsub("%+", " "):gmatch("[^&]+") do
    local name, value = pair:match("^([^=]*)=?(.*)$")
    name = unescape(name)
    lists[name] = lists[name] or {}
    table.insert(lists[name], quote(unescape(value)))
  end
  for name, values in pairs(lists) do
    lists[name] = "[" .. table.concat(values, ",") .. "]"
  end
  return object(lists)
end

local function present(fact)
  return fact ~= "" and fact ~= "-" and fact or nil
end

local function peer(address, principal)
  local ip, port = address:match("^%[?(.-)%]?:(%d+)$")
  return object({
    address = object({ socketAddress = object({ address = quote(ip), portValue = port }) }),
    principal = present(principal) and quote(principal),
  })
end

local function add_body(handle, input, http, headers)
  local buffer = handle:body()
  local body = buffer and buffer:length() > 0 and buffer:getBytes(0, buffer:length()) or ""
  local length = tonumber(headers["content-length"] or "")
  local is_cut = (length and length > #body) or (not length and headers["x-envoy-auth-partial-body"] == "true")
  input.truncated_body = tostring(is_cut)
  if body == "" then
    return
  elseif SETTINGS.raw_body then
    http.rawBody = quote(handle:base64Escape(body))
  else
    http.body = quote(body)
  end
  local content_type = is_cut and "" or (headers["content-type"] or ""):lower()
  if content_type:find("application/json", 1, true) then
    input.parsed_body = nil -- OPA parses it (dp/opa/rego.py)
  elseif content_type:find("application/x-www-form-urlencoded", 1, true) then
    input.parsed_body = parse_query(body)
  end
end

-- Returns nil if the request is not acceptable.
local function input_of(handle)
  local source, destination, protocol, seconds, nanos, client, server, scheme, length, forwarded = handle:headers()
    :get("x-raftmesh-opa"):match("^(%S+) (%S+) (%S+) (%d+)%.(%d+) <(%S*)> <(%S*)> <(%S*)> <(%S*)> <(.*)>$")
  if not source then
    return nil
  end
  local headers = { [":scheme"] = scheme, ["content-length"] = present(length), ["x-forwarded-for"] = present(forwarded) }
  headers["content-type"] = present(handle:headers():get("x-raftmesh-opa-type"):sub(2, -2))
  headers["upgrade"] = present((handle:headers():get("x-raftmesh-opa-upgrade") or "<>"):sub(2, -2))
  for name, value in pairs(handle:headers()) do
    if not NOT_OF_CLIENT[name] then
      headers[name] = headers[name] and headers[name] .. "," .. value or value
    end
  end
  local path, query = headers[":path"]:match("^([^?]*)%??(.*)$")
  local input = {
    version = '{"encoding":"protojson","ext_authz":"v3"}',
    parsed_path = parse_path(path),
    parsed_query = parse_query(query),
    parsed_body = "null",
    truncated_body = "false",
  }
  if not input.parsed_path then
    return nil
  end
  local http = {
    method = quote(headers[":method"]),
    path = quote(headers[":path"]),
    host = quote(headers[":authority"]),
    scheme = quote(scheme),
    protocol = quote(protocol),
  }
  if SETTINGS.has_body then
    add_body(handle, input, http, headers)
  end
  for name, value in pairs(headers) do
    headers[name] = quote(value)
  end
  http.headers = object(headers)
  local time = object({ seconds = seconds, nanos = tostring(tonumber(nanos)) })
  input.attributes = object({
    source = peer(source, client),
    destination = peer(destination, server),
    request = object({ http = object(http), time = time }),
  })
  return object({ input = object(input) })
end

function envoy_on_request(handle)
  local input = input_of(handle)
  if not input then
    return handle:respond({ [":status"] = "400" }, "")
  end
  local headers, body = handle:httpCall(SETTINGS.cluster, {
    [":method"] = "POST",
    [":path"] = "/v1/data/raftmesh_decision/result",
    [":authority"] = "opa",
    ["content-type"] = "application/json",
    -- An agent that is replaced closes its connections, and a new one listens only after Envoy does.
    -- The attempts take about three seconds, unless the timeout ends them earlier.
    ["x-envoy-retry-on"] = "reset,connect-failure",
    ["x-envoy-max-retries"] = "30",
  }, input, SETTINGS.timeout_ms)
  local result = headers[":status"] == "200" and (body or ""):match('"result":(%a+)[,}]')
  handle:respond({ [":status"] = result == "true" and "200" or result == "false" and "403" or "503" }, "")
end
