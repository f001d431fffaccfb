-- State and helpers shared by all Lua parts. The code is sent with each call, so it always matches the agent.

local digest = require('digest')
local ffi = require('ffi')
local fiber = require('fiber')
local fio = require('fio')
local json = require('json')
local log = require('log')
local netbox = require('net.box')
local socket = require('socket')
local tarantool = require('tarantool')
local uri = require('uri')

local CONNECT_S = 1
local AS_MAP = {__serialize = 'map'}
local DONE = setmetatable({}, AS_MAP)

local function is_bare()
    return type(box.cfg) == 'function'
end

-- Classifies an application that calls `box.cfg` before muster: `open` if it is writable or replicating.
local function own_start()
    if is_bare() then return nil end
    local sources = box.cfg.replication
    return (not box.cfg.read_only or sources ~= nil and #sources > 0) and 'open' or 'sealed'
end

-- State that persists across the agent's calls for the lifetime of the Tarantool process.
local kept = rawget(_G, '_muster')
if kept == nil then
    kept = {
        own_start = own_start(),
        -- Mutex for configuration changes.
        turn = fiber.channel(1),
        -- Names of the Tarantool options that the operator has set.
        options = {},
        -- Counts fence and promote calls, so that a waiting promotion cannot undo a newer fence.
        orders = 0,
        -- The lease's term and expiry. Nil if promoted without a lease, or fenced since.
        lease = nil,
    }
    rawset(_G, '_muster', kept)
end
-- Separate, because the process may have got the rest from an older agent.
kept.vshard = kept.vshard or {tasks = {}, applied = {}, scan = {}, replicas = {}, guards = {}, wakes_until = 0}

local function reason(err)
    return tostring(err)
end

local LOADED = {running = true, orphan = true, waiting_for_own_rows = true}

local function is_loaded()
    return not is_bare() and LOADED[box.info.status] == true
end

local function list(names)
    return setmetatable(names, {__serialize = 'seq'})
end

-- Returns the vector clock without component 0, which counts local-only writes.
local function position()
    local result = setmetatable({}, AS_MAP)
    for id, lsn in pairs(box.info.vclock) do
        if id ~= 0 then result[tostring(id)] = tonumber(lsn) end
    end
    return result
end

-- Whether the vector clock `own` (default: this database's) has reached the vector clock `after`.
local function reaches(after, own)
    own = own or position()
    for id, lsn in pairs(after) do
        if (own[id] or 0) < lsn then return false end
    end
    return true
end

