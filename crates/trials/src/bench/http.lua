-- For wrk: writes or reads random keys, and prints the result as JSON on the last line.
-- Arguments: bramah or etcd, write or read, the number of keys, the size of a value, a seed, whether to inspect answers.

local ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"

local function base64(bytes)
  return (bytes:gsub("..?.?", function(group)
    local a, b, c = group:byte(1, 3)
    local bits, text = a * 65536 + (b or 0) * 256 + (c or 0), ""
    for place = 0, #group do
      local digit = math.floor(bits / 64 ^ (3 - place)) % 64 + 1
      text = text .. ALPHABET:sub(digit, digit)
    end
    return text .. ("="):rep(3 - #group)
  end))
end

-- Both systems read linearizably by default.
local formats = { bramah = {}, etcd = {} }

function formats.bramah.write(key, value)
  return wrk.format("PUT", "/v1/files" .. key .. "?parents=true", {}, value.bytes)
end

function formats.bramah.read(key)
  return wrk.format("GET", "/v1/files" .. key, {})
end

function formats.etcd.write(key, value)
  return wrk.format("POST", "/v3/kv/put", {}, ('{"key":"%s","value":"%s"}'):format(base64(key), value.base64))
end

function formats.etcd.read(key)
  return wrk.format("POST", "/v3/kv/range", {}, ('{"key":"%s"}'):format(base64(key)))
end

local requests, shortest_body, only_thread = {}, 0, nil

function setup(thread)
  only_thread = thread
end

function init(arguments)
  local system, workload, keys, value_bytes, seed, inspect = unpack(arguments)
  -- Passing answers to Lua takes processor time from the servers. wrk counts error statuses without it.
  if inspect ~= "true" then response = nil end
  math.randomseed(tonumber(seed))
  local bytes = ("."):rep(value_bytes):gsub(".", function() return string.char(math.random(0, 255)) end)
  local value = { bytes = bytes, base64 = base64(bytes) }
  for number = 1, tonumber(keys) do
    -- The names that `bramah bench` uses.
    requests[number] = formats[system][workload](("/bench/keys/%07d"):format(number - 1), value)
  end
  -- etcd also answers 200 for a missing key.
  shortest_body = workload == "read" and #bytes or 0
  cpu_at_start = os.clock()
end

function request()
  return requests[math.random(#requests)]
end

function response(status, _, body)
  if status < 200 or status > 299 or #(body or "") < shortest_body then
    wrong_answer = wrong_answer or status .. " " .. (body or ""):gsub('[^%w :,./_-]', "")
  end
end

function done(summary, latency)
  local errors = summary.errors
  print(('{"requests":%d,"duration_us":%d,"p50_us":%d,"p99_us":%d,"cpu_seconds":%f,"socket_errors":%d,"wrong_answer":"%s"}'):format(
    summary.requests, summary.duration, latency:percentile(50), latency:percentile(99),
    os.clock() - only_thread:get("cpu_at_start"),
    errors.connect + errors.read + errors.write + errors.timeout,
    only_thread:get("wrong_answer") or errors.status > 0 and "4xx or 5xx" or ""))
end
