-- raftctl's part in HAProxy. `raftctl generate haproxy` writes the configuration that loads it.
--
-- One task for each member asks its controller for the member's role. The controller holds the request until the role
-- changes. The tasks then enable and disable the servers of CLUSTER-primary and CLUSTER-replicas.
--
-- Health checks cannot do this. They take a silent controller for a dead mysqld, and cannot make a connection wait.
-- No write's safety depends on this script: only the primary accepts writes, whichever server HAProxy chooses.

if raftctl_is_loaded then return end -- the configuration of each cluster loads it
raftctl_is_loaded = true

local RETRY_SECONDS = 0.5   -- between requests to a controller that gives no answer
local UNHEALTHY_SECONDS = 2 -- how long an unhealthy replica keeps its connections; each change of primary is such a moment
local LOST_SECONDS = 5      -- how long a replica whose host is silent keeps them
local ORPHAN_SECONDS = 600  -- how long a stopping HAProxy without a successor keeps its connections

local clusters = {} -- by name

local function now()
  local time = core.now()
  return time.sec + time.usec / 1e6
end

local function sleep(seconds)
  if seconds > 0 then core.msleep(math.ceil(seconds * 1000)) end
end

-- Decisions -----------------------------------------------------------------------------------------------------------
--
-- A member has `role`, the last answer of its controller, and `claim` from when that said "primary".

local function is_later(role, other)
  if role.incarnation ~= other.incarnation then return role.incarnation > other.incarnation end
  return role.epoch > other.epoch
end

-- A claim outlasts its controller. It ends when that controller takes it back, or when another one knows of a later
-- epoch with another primary.
local function drop_outdated_claims(cluster)
  for _, member in ipairs(cluster.members) do
    for _, other in ipairs(cluster.members) do
      if member.claim and other.answers and is_later(other.role, member.claim) and other.role.elected ~= member.name then
        member.claim = nil
      end
    end
  end
end

local function is_elected(member)
  return member.answers and member.role.primary == "yes" and member.role.elected == member.name
end

-- A MySQL group elects its primary before the epoch changes, so within an epoch the newer claim counts. But not against
-- a primary that answers and that the log names: a mysqld that was frozen does not know at once that it was expelled.
local function beats(member, other)
  if is_later(member.claim, other.claim) or is_later(other.claim, member.claim) then
    return is_later(member.claim, other.claim)
  end
  if is_elected(member) ~= is_elected(other) then return is_elected(member) end
  return member.claim.since > other.claim.since
end

local function choose_primary(cluster)
  drop_outdated_claims(cluster)
  local primary
  for _, member in ipairs(cluster.members) do
    local claim = member.claim
    if claim and not claim.is_beaten and (not primary or beats(member, primary)) then primary = member end
  end
  for _, member in ipairs(cluster.members) do
    if member.claim and member ~= primary then member.claim.is_beaten = true end -- until its controller repeats it
  end
  return primary
end

local function keeps_readers(cluster, member)
  local function lasts(since, seconds) return since and now() - since >= seconds end
  -- If no controller answers, the silence says nothing about this host.
  local is_lost = lasts(member.silent_since, LOST_SECONDS) and cluster.heard_at > member.silent_since + LOST_SECONDS
  return not is_lost and not lasts(member.unhealthy_since, UNHEALTHY_SECONDS)
end

-- `opens`: the server gets new connections. `keeps`: those that it has may stay.
local function set_server(place, opens, keeps)
  if opens ~= place.opens then
    if opens then place.server:set_ready() else place.server:set_maint() end
  end
  if place.keeps and not keeps then place.server:shut_sess() end
  place.opens, place.keeps = opens, keeps
end

local function route(cluster)
  local primary = choose_primary(cluster)
  local is_open = primary ~= nil and not primary.is_stalled
  for _, member in ipairs(cluster.members) do
    if member ~= primary then set_server(member.writes, false, false) end
    local serves = member.answers and member.role.replica == "yes"
    set_server(member.reads, serves, serves or keeps_readers(cluster, member))
  end
  if primary then set_server(primary.writes, is_open, true) end
  if cluster.has_primary and not is_open then cluster.closed_at = now() end
  cluster.has_primary = is_open
end

-- A controller's confirmed epoch falls only if the cluster was bootstrapped anew. Earlier epochs then prove nothing.
local function notice_new_cluster(cluster, member, role)
  if role.incarnation == 0 then return end
  if member.confirmed and is_later(member.confirmed, role) then
    cluster.latest = role
    for _, other in ipairs(cluster.members) do
      local claim = other.claim
      if claim and is_later(claim, role) then claim.incarnation, claim.epoch = role.incarnation, role.epoch end
      other.confirmed = nil
    end
  end
  member.confirmed = role
end

local function heard(cluster, member, role)
  notice_new_cluster(cluster, member, role)
  if not member.answers then core.Info(("raftctl: the controller of %s answers"):format(member.name)) end
  cluster.heard_at, member.answers, member.silent_since, member.problem = now(), true, nil, nil
  member.role, member.tag, member.is_stalled = role, role.tag, role.primary == "stalled"
  if is_later(role, cluster.latest) then cluster.latest = role end
  if role.primary == "yes" then
    local known = role.incarnation > 0 and role or cluster.latest -- a restarted controller names no epoch yet
    member.claim = { since = member.claim and member.claim.since or now(), incarnation = known.incarnation, epoch = known.epoch }
  elseif role.primary == "no" then
    member.claim = nil
  end
  member.unhealthy_since = role.replica == "no" and (member.unhealthy_since or now()) or nil
end

local function missed(member, problem, is_silent)
  if problem ~= member.problem then
    core.Warning(("raftctl: no answer from the controller of %s: %s"):format(member.name, problem))
  end
  member.answers, member.problem, member.tag, member.is_stalled = false, problem, nil, false
  if is_silent then member.silent_since = member.silent_since or now() end
end

-- Requests ------------------------------------------------------------------------------------------------------------
--
-- They pass through CLUSTER-controllers, which verifies the controller's certificate. Lua's own sockets cannot.

local PROBLEMS = {
  [0] = "HAProxy's own socket is closed",
  [502] = "it has closed the connection",
  [503] = "it is down, cannot be reached, or has a certificate of another CA",
  [504] = "timeout",
}

-- Return the status and the body, and whether the connection stays open.
local function exchange(socket, member, path)
  if not socket:send(("GET %s HTTP/1.1\r\nHost: %s\r\n\r\n"):format(path, member.name)) then return 0 end
  local status = tonumber((socket:receive("*l") or ""):match("^HTTP/%S+ (%d+)") or 0)
  local length, stays = 0, true
  while status > 0 do
    local line = socket:receive("*l")
    if not line then return 0 end
    if line == "" then return status, length > 0 and socket:receive(length) or "", stays end
    length = tonumber(line:lower():match("^content%-length: (%d+)") or length)
    stays = stays and line:lower() ~= "connection: close"
  end
  return 0
end

-- The connection stays open, so that clients who use up `maxconn` cannot keep this request out.
local function get(cluster, member, path)
  local is_new = not member.socket
  member.socket = member.socket or core.tcp()
  local status, body, stays = 0, nil, false
  if not is_new or member.socket:connect(cluster.address) then
    member.socket:settimeout(60) -- CLUSTER-controllers has the shorter limits
    status, body, stays = exchange(member.socket, member, path)
  end
  if not stays then
    member.socket:close()
    member.socket = nil
  end
  if status == 0 and not is_new then return get(cluster, member, path) end
  return status, body or ""
end

local function parse_role(body)
  local role = {}
  for key, text in body:gmatch('"(%a+)": ?"([^"]*)"') do role[key] = text end
  for key, number in body:gmatch('"(%a+)": ?([%d.]+)') do role[key] = tonumber(number) end
  return role.epoch and role.incarnation and role or nil
end

local function ask(cluster, member)
  local status, body = get(cluster, member, "/role?seen=" .. (member.tag or ""))
  return status == 200 and parse_role(body) or nil, status
end

local function follow_once(cluster, member)
  local began, seen = now(), member.tag
  local role, status = ask(cluster, member)
  if status ~= 0 then cluster.relayed_at = now() end
  if role and role.member == member.name then
    heard(cluster, member, role)
    route(cluster)
    if role.tag == seen then sleep(began + (role.wait or RETRY_SECONDS) - now()) end
    return
  end
  local problem = role and ("%s answers at its address"):format(role.member) or PROBLEMS[status] or "HTTP " .. status
  -- A host that runs refuses a connection at once. One that is lost or frozen lets it time out.
  missed(member, problem, status == 504 or (status == 503 and now() - began >= 1))
  route(cluster)
  sleep(RETRY_SECONDS)
end

-- After a reload, the old process goes on for its clients. It asks through the new process.
local function is_needed(cluster, member)
  local process = core.get_info()
  if process.Stopping == 0 then return true end
  if now() - cluster.relayed_at >= ORPHAN_SECONDS then
    member.writes.server:shut_sess()
    member.reads.server:shut_sess()
  end
  return process.CurrConns > 0
end

local function follow(cluster, member)
  while is_needed(cluster, member) do
    local is_done, failure = pcall(follow_once, cluster, member)
    if not is_done then
      core.Alert("raftctl: " .. tostring(failure))
      member.socket = nil
      sleep(RETRY_SECONDS)
    end
  end
  if member.socket then member.socket:close() end
end

-- Start ---------------------------------------------------------------------------------------------------------------

local function start(name, address)
  local cluster = { name = name, address = address, members = {}, has_primary = false }
  cluster.heard_at, cluster.relayed_at, cluster.closed_at = 0, now(), now()
  cluster.latest = { incarnation = 0, epoch = 0 }
  clusters[name] = cluster
  for member_name, server in pairs(core.backends[name .. "-primary"].servers) do
    local member = {
      name = member_name,
      writes = { server = server, opens = false },
      reads = { server = core.backends[name .. "-replicas"].servers[member_name], opens = false },
      role = { incarnation = 0, epoch = 0 },
      answers = false,
    }
    table.insert(cluster.members, member)
    core.register_task(function() follow(cluster, member) end)
  end
end

core.register_init(function()
  for proxy_name, proxy in pairs(core.frontends) do
    local name = proxy_name:match("^(.+)%-controllers$")
    for listener in pairs(name and proxy.listeners or {}) do
      local address = listener:match("^raftctl%-(.+)$")
      if address then start(name, address) end
    end
  end
end)

-- Waiting -------------------------------------------------------------------------------------------------------------
--
-- An action cannot simply sleep: on a busy machine, HAProxy 2.6 forgets to wake it. A service can, so the action asks one.

core.register_service("raftctl_sleep", "http", function(applet)
  local cluster, began = clusters[applet.qs], now()
  while cluster and not cluster.has_primary and now() - began < 1 do
    core.msleep(now() - cluster.closed_at < 1 and 3 or 30)
  end
  applet:set_status(204)
  applet:start_response()
end)

local function sleep_in_service(cluster)
  local socket = core.tcp()
  local is_connected = socket:connect(cluster.address)
  if is_connected then
    socket:settimeout(2)
    socket:send(("GET /sleep?%s HTTP/1.0\r\n\r\n"):format(cluster.name))
    socket:receive("*l")
  end
  socket:close()
  return is_connected
end

-- `tcp-request content lua.raftctl_wait CLUSTER SECONDS`: hold a new connection until there is a primary.
core.register_action("raftctl_wait", { "tcp-req" }, function(txn, name, seconds)
  local cluster, deadline = clusters[name], now() + tonumber(seconds)
  while not cluster.has_primary and now() < deadline and sleep_in_service(cluster) do end
  -- MySQL would count a client that has given up against max_connect_errors, and block HAProxy's host.
  return txn.req:may_recv() and act.CONTINUE or act.DENY
end, 2)
