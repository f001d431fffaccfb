-- Takes and gives up the role of the primary.

local import = ...
local fiber = require('fiber')
local json = require('json')
local barrier = import('barrier')
local durability = import('durability')
local epochs = import('epochs')
local lease = import('lease')
local node = import('node')
local queue = import('queue')
local replication = import('replication')
local state = import('state')

local function fence_writes()
    state.orders = state.orders + 1
    state.lease = nil
    box.cfg({read_only = true})
    lease.share_with_watchdog()
    -- The synchronous queue needs no draining if the database has accepted no writes since it started.
    if state.quorum ~= nil then return end
    queue.drain(queue.WAIT_S)
    -- Retry, because the barrier write that waits for the WAL fails while other writes are being rolled back.
    for _ = 1, 10 do
        if barrier.pass() then break end
        fiber.sleep(queue.CHECK_S)
    end
end

-- Fences writes, and responds with the position that the next primary must reach.
local function step_down()
    fence_writes()
    -- A restart may have cost the WAL's tail, which replicas still have.
    if node.is_as_loaded() then return end
    return {position = node.position()}
end

local function stop_confirming()
    if state.lease ~= nil or not box.info.ro then fence_writes() end
    replication.stop()
end

local function promote(promotion)
    state.orders = state.orders + 1
    local order = state.orders
    local ends = fiber.clock() + promotion.timeout
    while not node.reaches(promotion.after) do
        if fiber.clock() >= ends then
            return {behind = 'the replica has only reached position ' .. json.encode(node.position())}
        end
        fiber.sleep(0.002)
        if state.orders ~= order then return {behind = 'a newer request canceled the promotion'} end
    end
    local granted = promotion.lease
    if granted ~= nil and lease.uptime_ms() >= granted.ends then return {behind = 'the primary lease has expired'} end
    state.lease = granted
    if granted ~= nil then
        granted.is_pending = true
        lease.enforce()
    end
    -- A new primary stops replicating: any further writes on other nodes are not part of this set's history.
    replication.follow_all({})
    if state.quorum == nil then barrier.pass() end
    local ok, err = pcall(queue.enable_writes, function()
        return state.orders == order and (granted == nil or lease.uptime_ms() < granted.ends)
    end)
    -- Do not undo a newer fence or promotion.
    if state.orders ~= order then return {behind = 'a newer request canceled the promotion'} end
    if ok and not box.info.ro then
        if granted ~= nil then granted.is_pending = nil end
        lease.share_with_watchdog()
        epochs.begin()
        state.has_taken_writes = true
        durability.apply()
    end
    if not ok or box.info.ro then
        state.lease = nil
        box.cfg({read_only = true})
        if not ok then return {behind = tostring(err)} end
        return {behind = 'Tarantool is still read-only: ' .. (box.info.ro_reason or box.info.status)}
    end
    barrier.create()
end

return {fence_writes = fence_writes, step_down = step_down, stop_confirming = stop_confirming, promote = promote}
