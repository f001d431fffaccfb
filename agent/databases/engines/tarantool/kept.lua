-- What all parts of the program share. It comes with each call, so it is always as new as the agent.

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

-- What a program makes of a database that configures the engine itself, at each start and before muster: `open` takes writes, or follows others.
local function own_start()
    if is_bare() then return nil end
    local sources = box.cfg.replication
    return (not box.cfg.read_only or sources ~= nil and #sources > 0) and 'open' or 'sealed'
end

-- Lasts as long as the process.
local kept = rawget(_G, '_muster')
if kept == nil then
    kept = {
        own_start = own_start(),
        -- Held by whoever configures.
        turn = fiber.channel(1),
        -- Names of the options that the operator has set.
        options = {},
        -- Counts what was said about writes: an older promotion that still waits must not undo a newer seal.
        orders = 0,
        -- The lease that it was promoted with: its term, and when it ends. Nil: without one, or sealed since.
        lease = nil,
    }
    rawset(_G, '_muster', kept)
end

local function reason(err)
    return tostring(err)
end

local function is_loaded()
    return not is_bare() and (box.info.status == 'running' or box.info.status == 'orphan')
end

local function list(names)
    return setmetatable(names, {__serialize = 'seq'})
end

-- How far the data goes, without what only this database has (component 0).
local function position()
    local result = setmetatable({}, AS_MAP)
    for id, lsn in pairs(box.info.vclock) do
        if id ~= 0 then result[tostring(id)] = tonumber(lsn) end
    end
    return result
end

-- Whether the data goes that far; or that other position does.
local function reaches(after, own)
    own = own or position()
    for id, lsn in pairs(after) do
        if (own[id] or 0) < lsn then return false end
    end
    return true
end

