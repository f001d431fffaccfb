-- Works around defects in how Tarantool 2.6 confirms synchronous writes.

local import = ...
local ffi = require('ffi')
local fiber = require('fiber')
local options = import('options')
local queue = import('queue')
local state = import('state')
local versions = import('versions')

-- Interval between checks of replica progress, and how many checks a replica may lag by.
local COUNT_S = 0.3
local COUNTS_MAX = 5

-- Before 2.6.2, an extra replica acknowledgement during a confirmation confirms the write twice, wakes the next one
-- early, and causes false failures or a crash. So the internal quorum is raised to all replicas that keep up, and
-- only the last acknowledgement counts. The `box.cfg` value is unchanged.
local function prevent_double_confirmation()
    if not versions.HAS_STUCK_QUEUES or state.moves_queue then return end
    state.moves_queue = true
    pcall(ffi.cdef, 'extern int replication_synchro_quorum;')
    local asked = 0
    -- This database's own WAL position at the last few checks of replica progress.
    local positions = {0}
    -- When each replica subscribed. A new one counts before it reports a position: its first acknowledgement may cover
    -- waiting writes.
    local subscribed = {}
    local is_anyone_missing, is_polling = false, false
    local function count_followers()
        local followers, own, now = 0, box.info.id, fiber.clock()
        is_anyone_missing = false
        for id, replica in pairs(box.info.replication) do
            local down = replica.downstream
            local follows = id ~= own and down ~= nil and down.status == 'follow'
            subscribed[id] = follows and (subscribed[id] or now) or nil
            if follows and (now - subscribed[id] < COUNT_S or (down.vclock[own] or 0) >= positions[1]) then
                followers = followers + 1
            elseif id ~= own then
                is_anyone_missing = true
            end
        end
        return followers
    end
    -- Poll for missing replicas: no trigger reports a return, and until it is counted, writes are confirmed twice. That
    -- can still happen if a replica subscribes, catches up and acknowledges a new write between two polls.
    local function needs_polling()
        return is_anyone_missing and not box.info.ro and box.cfg.replication_synchro_quorum > 1
    end
    local function poll()
        is_polling = true
        while needs_polling() do
            fiber.sleep(queue.CHECK_S)
            options.refresh_quorum()
        end
        is_polling = false
    end
    state.settle_quorum = function()
        if box.info.ro or state.quorum ~= nil then return end
        local desired = math.max(box.cfg.replication_synchro_quorum, 1 + count_followers())
        if not is_polling and needs_polling() then fiber.create(poll) end
        if ffi.C.replication_synchro_quorum == desired then return end
        -- Recheck queued writes: those waiting for a departed replica now have a quorum.
        if desired < asked then fiber.create(box.internal.cfg_set_replication_synchro_quorum) end
        ffi.C.replication_synchro_quorum = desired
        asked = desired
    end
    fiber.create(function()
        while true do
            options.refresh_quorum()
            table.insert(positions, box.info.vclock[box.info.id] or 0)
            if #positions > COUNTS_MAX then table.remove(positions, 1) end
            fiber.sleep(COUNT_S)
        end
    end)
end

-- In 2.6.0, a relay that stops while its replica's acknowledgement confirms a write loses its status message. It then
-- counts as in flight forever, so the primary ignores all later acknowledgements of that replica. The message is
-- released before a replica subscribes again. It is found by its pointer to the relay, two words after its route.
local function prevent_lost_acknowledgements()
    if state.keeps_acknowledgements or not versions.IS_2_6_0 or not ffi.abi('64bit') then return end
    state.keeps_acknowledgements = true
    -- Without these, the trigger would fail every login. See `HAS_LIMBO` in queue.lua.
    if not pcall(ffi.cdef, 'void ***replica_by_id(uint32_t id); void **relay_vclock(void *relay);') then return end
    local RELAY_WORD = 6
    local function release(relay)
        for at = ffi.C.relay_vclock(relay) - relay, 2, -1 do
            if relay[at] == relay then
                relay[at - 2] = nil
                return
            end
        end
    end
    box.session.on_auth(function()
        for id, replica in pairs(box.info.replication) do
            local down = replica.downstream
            if down ~= nil and down.status == 'stopped' then release(ffi.C.replica_by_id(id)[RELAY_WORD]) end
        end
    end)
end

return {
    prevent_double_confirmation = prevent_double_confirmation,
    prevent_lost_acknowledgements = prevent_lost_acknowledgements,
}
