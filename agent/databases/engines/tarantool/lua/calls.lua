-- The operations that the agent calls over the admin console. See control-channel.ts.

local import = ...
local digest = require('digest')
local json = require('json')
local clients = import('clients')
local configuration = import('configuration')
local disk_limit = import('disk-limit')
local dumps = import('dumps')
local encoding = import('encoding')
local lease = import('lease')
local node = import('node')
local options = import('options')
local primary_role = import('primary-role')
local sharding = import('sharding')
local state = import('state')
local status = import('status')

local function if_loaded(operation)
    return function(request)
        if node.is_loaded() then return operation(request) end
        return {unavailable = 'the replica has not loaded its data because it is not configured yet'}
    end
end

local function one_at_a_time(operation)
    return function(request)
        if not state.turn:put(true, 0) then return {unavailable = 'Tarantool is still applying an earlier change'} end
        local ok, result = pcall(operation, request)
        state.turn:get()
        if not ok then error(result, 0) end
        return result
    end
end

-- Upgrades the system spaces, which Tarantool does only on request.
local function upgrade_schema()
    local ok, err = pcall(box.schema.upgrade)
    if not ok then return {refused = {reason = tostring(err)}} end
end

-- Each takes its request, and returns an `Outcome` of response-schemas.ts, or nothing for an empty one.
local OPERATIONS = {
    look = status.read,
    start = one_at_a_time(configuration.start),
    change = one_at_a_time(configuration.change),
    judge = options.validate,
    seal = if_loaded(primary_role.step_down),
    stop_confirming = one_at_a_time(if_loaded(primary_role.stop_confirming)),
    promote = if_loaded(primary_role.promote),
    prolong = lease.renew,
    watch = lease.start_watchdog,
    dump = if_loaded(dumps.take),
    release_dump = dumps.release,
    write_out = dumps.flush,
    limit = if_loaded(disk_limit.set),
    reclaim = if_loaded(disk_limit.reclaim),
    complete_upgrade = if_loaded(upgrade_schema),
    shard = one_at_a_time(sharding.apply),
}

-- Takes the request as JSON, and returns JSON in base64.
local function run(name, request)
    local result = OPERATIONS[name](json.decode(request)) or encoding.map({})
    return digest.base64_encode(json.encode(result), {nowrap = true})
end

-- Replaces the process's program with this one. Loading a module publishes nothing, so a failed load changes nothing.
local function install(version)
    state.program = {version = version, run = run}
    rawset(_G, '_muster', state)
    clients.define_discovery_functions()
end

return {install = install}
