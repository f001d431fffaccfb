-- The state that lasts as long as the Tarantool process, in the global `_muster`. Every version of the program shares
-- it, and the fibers and triggers that an older one started keep reading it. So no field may change its name or
-- meaning, including the flags that record which of those are running.

local fiber = require('fiber')

-- Classifies an application that calls `box.cfg` before muster: `open` if it is writable or replicating.
local function own_start()
    if type(box.cfg) == 'function' then return nil end
    local sources = box.cfg.replication
    return (not box.cfg.read_only or sources ~= nil and #sources > 0) and 'open' or 'sealed'
end

-- calls.lua sets the global, once all modules have loaded.
local state = rawget(_G, '_muster') or {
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
-- Separate, because the process may have got the rest from an older agent.
state.vshard = state.vshard or {tasks = {}, applied = {}, scan = {}, replicas = {}, guards = {}, wakes_until = 0}

return state
