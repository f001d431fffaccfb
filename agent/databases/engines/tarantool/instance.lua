-- The operations that the agent runs inside Tarantool. `call` names a function below, and `request` is its JSON
-- argument.
local call, request = ...

-- Write lease and read-only fence

local LEASE_CHECK_S = 0.05
-- The next primary may start soon after the lease expires, so no write is acknowledged later than this.
local LATE_MS = 200

-- Returns the time since boot, which also advances while the process is suspended.
local function uptime_ms()
    local file = io.open('/proc/uptime')
    local seconds = file:read('*n')
    file:close()
    return seconds * 1000
end

-- Publishes the lease to the watchdog process. See watch.lua.
local function watch_lease()
    local watched = rawget(_G, 'muster_lease')
    if watched == nil then return end
    local is_open = kept.lease ~= nil and not kept.lease.is_pending and not box.info.ro
    watched[1] = is_open and kept.lease.term or 0
    watched[0] = is_open and kept.lease.ends or 0
end

local function fence_writes()
    kept.orders = kept.orders + 1
    kept.lease = nil
    box.cfg({read_only = true})
    watch_lease()
    -- The synchronous queue needs no draining if the database has accepted no writes since it started.
    if kept.quorum ~= nil then return end
    settle_queue(QUEUE_S)
    -- Retry, because the barrier write that waits for the WAL fails while other writes are being rolled back.
    for _ = 1, 10 do
        if pass_barrier() then break end
        fiber.sleep(QUEUE_CHECK_S)
    end
end

-- Reads the lease file for a renewal by the lease watchdog, or one that Tarantool was too busy to receive directly. See
-- lease-file.ts.
local function look_for_later_lease()
    local file = io.open('muster.lease')
    if file == nil then return end
    local term, ends = file:read('*n', '*n')
    file:close()
    if term == kept.lease.term and ends ~= nil then kept.lease.ends = math.max(kept.lease.ends, ends) end
end

-- Stops writes when the lease expires, even if the agent is dead. The term's lease can still be renewed.
local function keep_lease()
    if kept.keeps_lease then return end
    kept.keeps_lease = true
    fiber.create(function()
        while kept.lease ~= nil do
            -- Slow work runs in separate fibers, so that this loop does not miss the lease expiry.
            if kept.turn_is_due and not box.info.ro then
                kept.turn_is_due = false
                fiber.create(begin_turn, true)
            end
            if uptime_ms() >= kept.lease.ends then look_for_later_lease() end
            local late_ms = uptime_ms() - kept.lease.ends
            if late_ms >= 0 and not box.info.ro then
                -- The process was stalled. Requests read since then may have run before this check and be waiting for
                -- the WAL; disconnect clients so that those are not acknowledged.
                kept.lease.has_lapsed = true
                if late_ms >= LATE_MS then end_clients() end
                pcall(box.cfg, {read_only = true})
                -- Fail the queued writes, because the next primary may start without them.
                fiber.create(settle_queue, 0)
            elseif late_ms < 0 and kept.lease.has_lapsed and not kept.lease.is_pending then
                kept.lease.has_lapsed = nil
                if box.info.ro then pcall(box.cfg, {read_only = false}) end
            end
            watch_lease()
            fiber.sleep(LEASE_CHECK_S)
        end
        kept.keeps_lease = false
    end)
end

-- Applying `box.cfg` options

-- Sets `box.cfg` options one at a time, and rolls back the earlier ones if one is rejected.
local function set_options(options)
    local done = {}
    for _, option in ipairs(options) do
        local before = option_of(option.name)
        local ok, err = pcall(set_option, option.name, option.value)
        if not ok then
            for at = #done, 1, -1 do
                pcall(set_option, done[at].name, done[at].before == nil and box.NULL or done[at].before)
            end
            return {option = option.name, reason = reason(err)}
        end
        table.insert(done, {name = option.name, before = before})
    end
end

-- Checks that the address can be bound, because Tarantool exits at startup otherwise.
local function refuse_listen(listen)
    local address = uri.parse(listen)
    if address == nil then return 'is not a valid address' end
    if address.unix ~= nil then return nil end
    local host = address.host
    if host == nil or host == '*' then host = '0.0.0.0' end
    local server = socket.tcp_server(host, tonumber(address.service) or address.service, function() end)
    if server == nil then return 'cannot listen on this address; check whether it is in use' end
    server:close()
end

-- Joining a replica set

-- Registers this Tarantool on its replication source: joining a read-only one unregistered ends the process.
local function register_at(connection, uuid)
    local members = connection.space._cluster
    if members.index.uuid:get(uuid) ~= nil then return end
    local last = members.index.primary:select({}, {iterator = 'LE', limit = 1})[1]
    members:insert({last == nil and 1 or last[1] + 1, uuid})
end

-- Returns the first set member to bootstrap from, or nil and each member's error.
local function find_source(sources, expected_set, uuid)
    local wrong = {}
    for _, source in ipairs(sources) do
        local connection = netbox.connect(source.uri, {connect_timeout = CONNECT_S})
        local ok, err = connection.state == 'active', connection.error
        if ok then
            ok, err = pcall(function()
                local uuid_there
                uuid_there, source.set_uuid = set_uuids_at(connection)
                if uuid_there ~= expected_set then error('belongs to another replica set', 0) end
                register_at(connection, uuid)
            end)
        end
        connection:close()
        if ok then return source end
        table.insert(wrong, source.address .. ': ' .. reason(err))
    end
    return nil, table.concat(wrong, '; ')
end

-- In 2.6.0, a join fails if the source confirms a synchronous write meanwhile. An anonymous replica fetches only the
-- snapshot, and the rest by ordinary replication. It is registered already, so it then just stops being anonymous.
local function join(cfg)
    if not IS_2_6_0 then return start_box(cfg) end
    cfg.replication_anon = true
    start_box(cfg)
    pcall(ffi.cdef, 'extern bool replication_anon;')
    ffi.C.replication_anon = false
    box.cfg({replication_anon = false})
    -- The first row may confirm a write in the snapshot, which a synchronous queue without an owner rejects.
    local turn = table.remove(turns_in(box.space._schema))
    if limbo().owner == 0 then limbo().owner = turn and turn[4] or 0 end
    for _, member in pairs(box.info.replication) do
        if member.upstream ~= nil and member.upstream.status ~= 'stopped' then return end
    end
    box.cfg({replication = {}})
    replicate_from(cfg.replication)
end

-- Creates the replica set's uuid, logins and members before any client can connect, so that replicas can join even
-- while this database is read-only.
local function found(set)
    call_set(set.uuid)
    set_logins(set.logins)
    for _, uuid in ipairs(set.members) do
        if box.space._cluster.index.uuid:get(uuid) == nil then
            box.space._cluster:insert({box.space._cluster.index.primary:max()[1] + 1, uuid})
        end
    end
end

local function is_as_loaded()
    return kept.loaded ~= nil and reaches(position(), kept.loaded)
end

-- The Tarantool operations that the agent calls over the admin console

local calls = {}

function calls.look()
    local result = {version = _TARANTOOL, uptime = tarantool.uptime()}
    result.lacks_watchdog = rawget(_G, 'muster_lease') == nil and kept.watchdog_error == nil or nil
    if is_bare() then
        result.status = 'bare'
        result.has_data = #fio.glob('*.snap') > 0
        return result
    end
    local info = box.info
    result.status = info.status
    if not is_loaded() then return result end
    keep_journal()
    watch_clients()
    watch_master()
    keep_queue_moving()
    keep_acknowledgements()
    -- Retry a change of durability mode that lacked a quorum.
    if kept.is_safe == (box.space._schema:get(PROMISE) == nil) then pcall(keep_promise) end

    result.replication = list({})
    for _, member in pairs(info.replication) do
        local up, down = member.upstream, member.downstream
        table.insert(result.replication, {
            uuid = member.uuid,
            upstream = up and {status = up.status, peer = up.peer, lag = up.lag, message = up.message},
            downstream = down and {status = down.status, message = down.message},
        })
    end
    result.cfg = {feedback_enabled = false} -- A Tarantool built without telemetry lacks this option.
    for name, value in pairs(box.cfg) do
        if type(value) ~= 'table' then result.cfg[name] = option_of(name) end
    end
    result.sources = sources()
    result.master = kept.master
    result.own_start = kept.own_start
    result.diverged = kept.follows ~= nil and kept.follows.diverged or nil
    result.predates_master = predates_master() or nil
    result.options = list({unpack(kept.options)})
    result.logins = logins()
    -- Space ids up to 511 are Tarantool's system spaces.
    local own = box.space._space:pairs(511, {iterator = 'GT'}):filter(function(space)
        return space.name ~= BARRIER
    end)
    result.has_data = not own:is_null()
    result.uuid = info.uuid
    result.set_uuid = set_uuid()
    result.read_only = info.ro
    result.position = position()
    result.turn = turn_number(turns_in(box.space._schema))
    result.is_as_loaded = is_as_loaded() or nil
    result.is_stuck = is_queue_stuck() or nil
    result.full = what_is_full()
    result.is_safe = kept.is_safe == true
    result.keeps_promise = is_promise_kept()
    result.is_short = result.keeps_promise and not info.ro and not has_quorum()
    result.writes_through = writes_through()
    result.data_bytes = box.info.memory().data
    result.sharding = sharding_report()
    result.watchdog_error = kept.watchdog_error or kept.watchdog and kept.watchdog.pid == nil and 'it has exited' or nil
    local net = box.stat.net()
    result.requests_per_second = net.REQUESTS.rps
    result.connections = net.CONNECTIONS.current
    return result
end

-- Applies the process's first configuration. Until `box.cfg` returns, any engine error is fatal.
function calls.start(start)
    if not is_bare() then return DONE end
    local why = refuse_listen(start.listen)
    if why ~= nil then return {refused = {option = 'listen', reason = why}} end

    local cfg = start.cfg
    local is_new = #fio.glob('*.snap') == 0
    if is_new and start.only_loads then return DONE end
    local source
    if is_new then
        cfg.instance_uuid = start.uuid
        if start.set ~= nil then
            source, why = find_source(start.sources, start.set.uuid, start.uuid)
            if source == nil and not start.founds then return {unavailable = why} end
            cfg.replicaset_uuid = source ~= nil and source.set_uuid or start.set.uuid
        end
    end
    if source ~= nil then
        -- With a connect quorum of 0, Tarantool would bootstrap a new set if the source had just gone down.
        cfg.replication = {source.uri}
        cfg.replication_connect_quorum = 1
    end
    cfg.read_only = not is_new or source ~= nil
    if not is_new then guard_queue(cfg) end
    local ok, err = pcall(source and join or is_new and start_box or load_data, cfg)
    if not ok then return {refused = {reason = reason(err)}} end
    kept.options = start.options
    if not is_new then kept.loaded = position() end

    if start.set ~= nil and start.founds and source == nil then
        local is_own = set_uuid() == start.set.uuid
        if is_new or not is_own then
            open_writes()
            ok, err = pcall(found, start.set)
        end
        box.cfg({read_only = true})
        if not ok then error(err) end
    end
    return DONE
end

local function follow_sources(change)
    if not change.follows then return follow_all(change.sources) end
    follow(change.sources[1])
    if kept.has_taken_writes then end_clients() end
    kept.has_taken_writes = false
end

function calls.change(change)
    kept.master, kept.master_uuid = change.master, change.master_uuid
    if change.seals then fence_writes() end
    if change.founds ~= nil then
        local was_read_only = box.cfg.read_only
        open_writes()
        local ok, err = pcall(found, change.founds)
        box.cfg({read_only = was_read_only})
        if not ok then error(err) end
    end
    local refused = set_options(change.options)
    if refused ~= nil then return {refused = refused} end
    kept.options = change.names
    if change.opens then
        open_writes()
        begin_turn()
    end
    if change.set_uuid ~= nil then call_set(change.set_uuid) end
    if change.logins ~= nil then set_logins(change.logins) end
    make_barrier()
    if change.is_safe ~= (kept.is_safe == true) then
        promise(change.is_safe)
        pcall(settle_journal)
    end
    if change.sources ~= nil then follow_sources(change) end
    return DONE
end

local UNLOADED = {unavailable = 'the replica has not loaded its data because it is not configured yet'}

-- Validates option names and types. `box.cfg` checks all options before setting any, so adding unknown ones prevents
-- any change. The check order depends on the names and their count, hence several attempts.
function calls.judge(params)
    for _, option in ipairs(params.options) do
        for try = 1, 32 do
            local cfg = {[option.name] = option.value}
            for more = 1, try % 2 == 0 and 1 or 3 do cfg[('muster_asks_%d_%d'):format(try, more)] = true end
            local _, err = pcall(box.cfg, cfg)
            if not tostring(err):find('muster_asks_', 1, true) then
                return {refused = {option = option.name, reason = reason(err)}}
            end
        end
    end
    return {judged = true}
end

function calls.seal()
    if not is_loaded() then return UNLOADED end
    fence_writes()
    -- A restart may have cost the WAL's tail, which replicas still have.
    if is_as_loaded() then return DONE end
    return {position = position()}
end

function calls.promote(promotion)
    if not is_loaded() then return UNLOADED end
    kept.orders = kept.orders + 1
    local order = kept.orders
    local ends = fiber.clock() + promotion.timeout
    while not reaches(promotion.after) do
        if fiber.clock() >= ends then return {behind = 'the replica has only reached position ' .. json.encode(position())} end
        fiber.sleep(0.002)
        if kept.orders ~= order then return {behind = 'a newer request canceled the promotion'} end
    end
    local lease = promotion.lease
    if lease ~= nil and uptime_ms() >= lease.ends then return {behind = 'the primary lease has expired'} end
    kept.lease = lease
    if lease ~= nil then
        lease.is_pending = true
        keep_lease()
    end
    -- A new primary stops replicating: any further writes on other nodes are not part of this set's history.
    follow_all({})
    if kept.quorum == nil then pass_barrier() end
    local ok, err = pcall(open_writes, function()
        return kept.orders == order and (lease == nil or uptime_ms() < lease.ends)
    end)
    -- Do not undo a newer fence or promotion.
    if kept.orders ~= order then return {behind = 'a newer request canceled the promotion'} end
    if ok and not box.info.ro then
        if lease ~= nil then lease.is_pending = nil end
        watch_lease()
        begin_turn()
        kept.has_taken_writes = true
        keep_promise()
    end
    if not ok or box.info.ro then
        kept.lease = nil
        box.cfg({read_only = true})
        return {behind = ok and 'Tarantool is still read-only: ' .. (box.info.ro_reason or box.info.status) or reason(err)}
    end
    make_barrier()
    return DONE
end

function calls.prolong(lease)
    local before = kept.lease
    -- A pending promotion is still running or was interrupted, so the database is not ready for writes.
    local is_same = before ~= nil and before.term == lease.term and not before.is_pending
    if not is_same or not is_loaded() then
        -- The application enabled writes without a lease.
        if before == nil and kept.own_start == 'open' and is_loaded() then box.cfg({read_only = true}) end
        return {prolonged = false}
    end
    before.ends = math.max(before.ends, lease.ends)
    if uptime_ms() < before.ends and box.info.ro then box.cfg({read_only = false}) end
    watch_lease()
    return {prolonged = true}
end

-- Takes a snapshot and returns its files, which Tarantool retains until they are released.
local function dump()
    pcall(box.backup.stop)
    box.snapshot()
    local files = list(box.backup.start())
    local checkpoints = box.info.gc().checkpoints
    local at = setmetatable({}, AS_MAP)
    for id, lsn in pairs(checkpoints[#checkpoints].vclock) do
        if id ~= 0 then at[tostring(id)] = tonumber(lsn) end
    end
    return {
        folder = fio.cwd(),
        files = files,
        position = at,
        version = _TARANTOOL,
        memory = tonumber(box.slab.info().arena_used),
    }
end

function calls.dump()
    if not is_loaded() then return UNLOADED end
    if kept.dump == nil then
        kept.dump = {}
        fiber.create(function(work)
            work.ok, work.result = pcall(dump)
            if work.is_released then pcall(box.backup.stop) end
        end, kept.dump)
    end
    local work = kept.dump
    if work.ok == nil then return DONE end
    kept.dump = nil
    if work.is_released then return DONE end
    if not work.ok then return {refused = {reason = reason(work.result)}} end
    return {dump = work.result}
end

function calls.release_dump()
    if kept.dump ~= nil then kept.dump.is_released = true end
    pcall(box.backup.stop)
    return DONE
end

-- Upgrades the system spaces, which Tarantool does only on request.
function calls.complete_upgrade()
    if not is_loaded() then return UNLOADED end
    local ok, err = pcall(box.schema.upgrade)
    return ok and DONE or {refused = {reason = reason(err)}}
end

-- All data is already in the WAL, so a snapshot is needed only if the WAL is disabled.
function calls.write_out()
    if not is_loaded() or box.cfg.wal_mode ~= 'none' then return {written = true} end
    if kept.snapshot == nil then
        kept.snapshot = {}
        fiber.create(function(snapshot) snapshot.ok, snapshot.err = pcall(box.snapshot) end, kept.snapshot)
    end
    local snapshot = kept.snapshot
    if snapshot.ok == nil then return {written = false} end
    kept.snapshot = nil
    if not snapshot.ok then return {refused = {reason = reason(snapshot.err)}} end
    return {written = true}
end

calls.shard = apply_sharding

-- Starts the lease watchdog in a process that init.lua has not started.
function calls.watch(params)
    if rawget(_G, 'muster_lease') ~= nil then return DONE end
    local ok, lease, child = pcall(loadstring(params.source, '=watch'), 'spawn', params.source)
    kept.watchdog_error = not ok and reason(lease) or nil
    if not ok then return DONE end
    rawset(_G, 'muster_lease', lease)
    -- Collecting the handle would kill the watchdog.
    kept.watchdog = child
    return DONE
end

local ONE_AT_A_TIME = {start = true, change = true, shard = true}

local function carry_out()
    local params = json.decode(request)
    if not ONE_AT_A_TIME[call] then return calls[call](params) end
    if not kept.turn:put(true, 0) then return {unavailable = 'Tarantool is still applying an earlier change'} end
    local ok, result = pcall(calls[call], params)
    kept.turn:get()
    if not ok then error(result, 0) end
    return result
end

return digest.base64_encode(json.encode(carry_out()), {nowrap = true})
