-- Reports the state of the database: see `InstanceState` in response-schemas.ts.

local import = ...
local fio = require('fio')
local tarantool = require('tarantool')
local barrier = import('barrier')
local clients = import('clients')
local disk_limit = import('disk-limit')
local durability = import('durability')
local encoding = import('encoding')
local epochs = import('epochs')
local free_space = import('free-space')
local logins = import('logins')
local node = import('node')
local options = import('options')
local queue = import('queue')
local queue_repairs = import('queue-repairs')
local replication = import('replication')
local set_uuid = import('set-uuid')
local sharding_report = import('sharding-report')
local state = import('state')
local wal_sync = import('wal-sync')

-- Starts the fibers and triggers that a loaded database needs, unless they run already.
local function maintain()
    wal_sync.start()
    clients.track()
    replication.watch_primary()
    queue_repairs.prevent_double_confirmation()
    queue_repairs.prevent_lost_acknowledgements()
    durability.retry_change()
end

local function read()
    local result = {version = _TARANTOOL, uptime = tarantool.uptime()}
    result.lacks_watchdog = rawget(_G, 'muster_lease') == nil and state.watchdog_error == nil or nil
    if node.is_bare() then
        result.status = 'bare'
        result.has_data = #fio.glob('*.snap') > 0
        return result
    end
    local info = box.info
    result.status = info.status
    if not node.is_loaded() then return result end
    maintain()

    result.replication = encoding.list({})
    for _, replica in pairs(info.replication) do
        local up, down = replica.upstream, replica.downstream
        table.insert(result.replication, {
            uuid = replica.uuid,
            upstream = up and {status = up.status, peer = up.peer, lag = up.lag, message = up.message},
            downstream = down and {status = down.status, message = down.message},
        })
    end
    result.cfg = {feedback_enabled = false} -- A Tarantool built without telemetry lacks this option.
    for name, value in pairs(box.cfg) do
        if type(value) ~= 'table' then result.cfg[name] = options.get(name) end
    end
    result.sources = replication.sources()
    result.master = state.master
    result.own_start = state.own_start
    result.diverged = state.follows ~= nil and state.follows.diverged or nil
    result.predates_master = replication.predates_primary() or nil
    result.options = encoding.list({unpack(state.options)})
    result.logins = logins.read()
    -- Space ids up to 511 are Tarantool's system spaces.
    local own = box.space._space:pairs(511, {iterator = 'GT'}):filter(function(space)
        return space.name ~= barrier.SPACE
    end)
    result.has_data = not own:is_null()
    result.uuid = info.uuid
    result.set_uuid = set_uuid.read()
    result.read_only = info.ro
    result.position = node.position()
    result.turn = epochs.latest_number(epochs.read(box.space._schema))
    result.is_as_loaded = node.is_as_loaded() or nil
    result.is_stuck = queue.is_stuck() or nil
    result.full = free_space.what_is_full()
    result.only_deletes = disk_limit.maintain() or nil
    result.is_safe = state.is_safe == true
    result.keeps_promise = durability.is_safe_applied()
    result.is_short = result.keeps_promise and not info.ro and not durability.has_quorum()
    result.writes_through = wal_sync.writes_through()
    result.data_bytes = box.info.memory().data
    result.sharding = sharding_report.read()
    result.watchdog_error = state.watchdog_error
        or state.watchdog and state.watchdog.pid == nil and 'it has exited' or nil
    local net = box.stat.net()
    result.requests_per_second = net.REQUESTS.rps
    result.connections = net.CONNECTIONS.current
    return result
end

return {read = read}
