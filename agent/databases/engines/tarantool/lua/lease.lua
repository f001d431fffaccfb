-- Enforces the primary's write lease, and renews it.

local import = ...
local fiber = require('fiber')
local clients = import('clients')
local epochs = import('epochs')
local node = import('node')
local queue = import('queue')
local state = import('state')

local CHECK_S = 0.05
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
local function share_with_watchdog()
    local watched = rawget(_G, 'muster_lease')
    if watched == nil then return end
    local is_open = state.lease ~= nil and not state.lease.is_pending and not box.info.ro
    watched[1] = is_open and state.lease.term or 0
    watched[0] = is_open and state.lease.ends or 0
end

-- Reads the lease file for a renewal by the lease watchdog, or one that Tarantool was too busy to receive directly. See
-- lease-file.ts.
local function read_lease_file()
    local file = io.open('muster.lease')
    if file == nil then return end
    local term, ends = file:read('*n', '*n')
    file:close()
    if term == state.lease.term and ends ~= nil then state.lease.ends = math.max(state.lease.ends, ends) end
end

-- Stops writes when the lease expires, even if the agent is dead. The term's lease can still be renewed.
local function enforce()
    if state.keeps_lease then return end
    state.keeps_lease = true
    fiber.create(function()
        while state.lease ~= nil do
            -- Slow work runs in separate fibers, so that this loop does not miss the lease expiry.
            if state.turn_is_due and not box.info.ro then
                state.turn_is_due = false
                fiber.create(epochs.begin, true)
            end
            if uptime_ms() >= state.lease.ends then read_lease_file() end
            local late_ms = uptime_ms() - state.lease.ends
            if late_ms >= 0 and not box.info.ro then
                -- The process was stalled. Requests read since then may have run before this check and be waiting for
                -- the WAL; disconnect clients so that those are not acknowledged.
                state.lease.has_lapsed = true
                if late_ms >= LATE_MS then clients.disconnect() end
                pcall(box.cfg, {read_only = true})
                -- Fail the queued writes, because the next primary may start without them.
                fiber.create(queue.drain, 0)
            elseif late_ms < 0 and state.lease.has_lapsed and not state.lease.is_pending then
                state.lease.has_lapsed = nil
                if box.info.ro then pcall(box.cfg, {read_only = false}) end
            end
            share_with_watchdog()
            fiber.sleep(CHECK_S)
        end
        state.keeps_lease = false
    end)
end

local function renew(lease)
    local before = state.lease
    -- A pending promotion is still running or was interrupted, so the database is not ready for writes.
    local is_same = before ~= nil and before.term == lease.term and not before.is_pending
    if not is_same or not node.is_loaded() then
        -- The application enabled writes without a lease.
        if before == nil and state.own_start == 'open' and node.is_loaded() then box.cfg({read_only = true}) end
        return {prolonged = false}
    end
    before.ends = math.max(before.ends, lease.ends)
    if uptime_ms() < before.ends and box.info.ro then box.cfg({read_only = false}) end
    share_with_watchdog()
    return {prolonged = true}
end

-- Starts the lease watchdog in a process that init.lua has not started.
local function start_watchdog(params)
    if rawget(_G, 'muster_lease') ~= nil then return end
    local ok, lease, child = pcall(loadstring(params.source, '=watch'), 'spawn', params.source)
    state.watchdog_error = not ok and tostring(lease) or nil
    if not ok then return end
    rawset(_G, 'muster_lease', lease)
    -- Collecting the handle would kill the watchdog.
    state.watchdog = child
end

return {
    uptime_ms = uptime_ms,
    share_with_watchdog = share_with_watchdog,
    enforce = enforce,
    renew = renew,
    start_watchdog = start_watchdog,
}
