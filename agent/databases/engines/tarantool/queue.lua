-- Manages Tarantool's synchronous queue. A write to a synchronous space, and every write after it, waits there until
-- enough replicas have it. The queue is replicated and has one owner; no other node can write until it is empty.

-- How long queued writes may still wait for replicas when the primary is fenced.
local QUEUE_S = 0.1
local QUEUE_CHECK_S = 0.002
local SLOW_WAL_S = 5
-- Interval between checks of replica progress, and how many checks a replica may lag by.
local QUEUE_COUNT_S = 0.3
local QUEUE_COUNTS_MAX = 5
-- Stands for a zero timeout, which Tarantool rejects.
local NO_S = 0.001

local BARRIER = '_muster_barrier'

-- Creates the space used to await WAL writes in advance: a primary stepping down must not change the schema.
local function make_barrier()
    if box.info.ro or box.space[BARRIER] ~= nil then return end
    -- In Tarantool 3.0, creating the barrier space fails until the schema is upgraded.
    pcall(function() box.schema.space.create(BARRIER, {is_local = true}):create_index('primary') end)
end

-- Waits for pending WAL writes, which may be missing from the vclock even if acknowledged. A write to a local space is
-- allowed when read-only, and succeeds or fails after all earlier ones. Reusing a tuple's place needs no extra memory.
local function pass_barrier()
    local space = box.space[BARRIER]
    if space == nil then return true end
    -- Since 2.10 the barrier would wait behind writes that only a promotion can confirm: another node's, or those from
    -- before a restart. This node acknowledges nothing until then, and the promotion itself waits for the WAL.
    if box.info.ro_reason == 'synchro' and box.info.synchro.queue.len > 0 then return true end
    if space:get(1) ~= nil then return pcall(space.delete, space, 1) end
    return pcall(space.replace, space, {1})
end

local function sync_spaces()
    return box.space._space:pairs():filter(function(space)
        return type(space[6]) == 'table' and space[6].is_sync == true
    end)
end

local function has_sync_spaces()
    return not sync_spaces():is_null()
end

-- Recomputes the effective write quorum. See `keep_queue_moving`.
local function settle_quorum()
    if kept.settle_quorum ~= nil then pcall(kept.settle_quorum) end
end

-- Runs a function with temporary `box.cfg` options. Calls are serialized, so none restores another's values.
local function with_options(options, run)
    kept.options_turn = kept.options_turn or fiber.channel(1)
    kept.options_turn:put(true)
    local before = {}
    for name in pairs(options) do before[name] = box.cfg[name] end
    local ok, result = pcall(function()
        box.cfg(options)
        return run()
    end)
    local is_back, err = pcall(box.cfg, before)
    settle_quorum()
    kept.options_turn:get()
    if not ok then error(result, 0) end
    if not is_back then error(err, 0) end
    return result
end

-- Fails the writes that have waited for replicas longer than the timeout, so that none hangs forever or is later
-- acknowledged although the next primary may lack it.
local function settle_queue(patience_s)
    if not has_sync_spaces() then return end
    local function is_empty()
        local synchro = box.info.synchro
        return synchro ~= nil and synchro.queue.len == 0
    end
    with_options({replication_synchro_timeout = math.max(patience_s, NO_S)}, function()
        local ends = fiber.clock() + patience_s
        while fiber.clock() < ends and not is_empty() do fiber.sleep(QUEUE_CHECK_S) end
        box.cfg({replication_synchro_timeout = NO_S})
        -- Tarantool before 2.8.1 has no synchronous queue length. Each yield lets waiting writes notice the timeout.
        for _ = 1, 10 do
            if is_empty() then break end
            fiber.sleep(QUEUE_CHECK_S)
        end
    end)
end

local function needs_queue()
    local synchro = box.info.synchro
    local owner = synchro ~= nil and synchro.queue.owner or 0
    return owner ~= 0 and owner ~= box.info.id or has_sync_spaces() or has_owned_queues() or kept.is_safe
end

-- An unreachable quorum: more replicas than a set can have.
local NEVER = 31

-- Sets an unreachable write quorum before loading data, as Tarantool before 2.6.2 crashes on leftover writes.
local function guard_queue(cfg)
    if not HAS_STUCK_QUEUES then return end
    kept.quorum = cfg.replication_synchro_quorum or 1
    cfg.replication_synchro_quorum = NEVER
end

local function option_of(name)
    if name == 'replication_synchro_quorum' and kept.quorum ~= nil then return kept.quorum end
    return box.cfg[name]
end

local function set_option(name, value)
    if name ~= 'replication_synchro_quorum' or kept.quorum == nil then
        box.cfg({[name] = value})
        return settle_quorum()
    end
    local quorum = value == nil and 1 or value
    if type(quorum) ~= 'number' or quorum < 1 or quorum > NEVER then error('must be a number from 1 to ' .. NEVER, 0) end
    kept.quorum = quorum
end

-- Whether a promotion was attempted and the synchronous queue still blocks writes.
local function is_queue_stuck()
    return kept.probe ~= nil and kept.probe:is_empty() and kept.has_probed == true
end

-- Returns the internal synchronous queue of 2.6.0.
local function limbo()
    pcall(ffi.cdef, 'extern struct { void *queue[2]; uint32_t owner; } txn_limbo; void txn_limbo_force_empty(void *, int64_t);')
    return ffi.C.txn_limbo
end

-- A primary that is its own quorum may have no replica to take its queue over, and may commit it alone. Tarantool offers
-- that only for another node's queue. The call yields, which compiled code must not.
local function commit_own_queue()
    if limbo().owner == box.info.id then ffi.C.txn_limbo_force_empty(limbo(), box.info.lsn) end
end
jit.off(commit_own_queue)

local function may_have_queued_writes()
    if not IS_2_6_0 then return has_sync_spaces() end
    -- The queue is a circular list, whose head points to itself when it is empty.
    local head = limbo().queue
    return head[0] ~= ffi.cast('void *', head)
end

local function release_queue()
    if kept.quorum == nil then return end
    if kept.quorum == 1 and IS_2_6_0 then commit_own_queue() end
    if kept.probe == nil then
        kept.probe = fiber.channel(1)
        fiber.create(function() kept.probe:put((pass_barrier())) end)
    end
    -- With an empty queue, a late barrier only means a slow disk.
    if kept.probe:get(may_have_queued_writes() and QUEUE_S or SLOW_WAL_S) == nil then
        kept.has_probed = true
        error('the replica stopped with unconfirmed writes, so another replica must become primary first', 0)
    end
    box.cfg({replication_synchro_quorum = kept.quorum})
    kept.quorum, kept.probe, kept.has_probed = nil, nil, nil
end

-- Works around a bug before 2.6.2: an extra replica acknowledgement during a confirmation confirms the write twice,
-- wakes the next one early, and causes false failures or a crash. So the internal quorum is raised to all replicas that
-- keep up, and only the last acknowledgement counts. The `box.cfg` value is unchanged.
local function keep_queue_moving()
    if not HAS_STUCK_QUEUES or kept.moves_queue then return end
    kept.moves_queue = true
    pcall(ffi.cdef, 'extern int replication_synchro_quorum;')
    local asked = 0
    -- This database's own WAL position at the last few checks of replica progress.
    local went = {0}
    -- When each replica subscribed. A new one counts before it reports a position: its first acknowledgement may cover waiting writes.
    local subscribed = {}
    local is_anyone_missing, is_polling = false, false
    local function count_followers()
        local followers, own, now = 0, box.info.id, fiber.clock()
        is_anyone_missing = false
        for id, member in pairs(box.info.replication) do
            local down = member.downstream
            local follows = id ~= own and down ~= nil and down.status == 'follow'
            subscribed[id] = follows and (subscribed[id] or now) or nil
            if follows and (now - subscribed[id] < QUEUE_COUNT_S or (down.vclock[own] or 0) >= went[1]) then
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
            fiber.sleep(QUEUE_CHECK_S)
            settle_quorum()
        end
        is_polling = false
    end
    kept.settle_quorum = function()
        if box.info.ro or kept.quorum ~= nil then return end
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
            settle_quorum()
            table.insert(went, box.info.vclock[box.info.id] or 0)
            if #went > QUEUE_COUNTS_MAX then table.remove(went, 1) end
            fiber.sleep(QUEUE_COUNT_S)
        end
    end)
end

-- In 2.6.0, a relay that stops while its replica's acknowledgement confirms a write loses its status message. It then
-- counts as in flight forever, so the primary ignores all later acknowledgements of that replica. The message is
-- released before a replica subscribes again. It is found by its pointer to the relay, two words after its route.
local function keep_acknowledgements()
    if kept.keeps_acknowledgements or not IS_2_6_0 or not ffi.abi('64bit') then return end
    kept.keeps_acknowledgements = true
    pcall(ffi.cdef, 'void ***replica_by_id(uint32_t id); void **relay_vclock(void *relay);')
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
        for id, member in pairs(box.info.replication) do
            if member.downstream ~= nil and member.downstream.status == 'stopped' then release(ffi.C.replica_by_id(id)[RELAY_WORD]) end
        end
    end)
end

-- Takes over and commits the former primary's queue. The new primary has all acknowledged writes, and need not wait for
-- replicas that may be down.
local function claim_queue()
    local take = box.ctl.promote or box.ctl.clear_synchro_queue
    if take == nil or not needs_queue() then return end
    with_options({replication_synchro_quorum = 1, replication_synchro_timeout = NO_S}, take)
end

-- Enables writes. Claiming the synchronous queue may be slow, so it then checks that the request is current.
local function open_writes(still_counts)
    release_queue()
    claim_queue()
    if still_counts ~= nil and not still_counts() then error('the promotion was canceled, or the primary lease has expired', 0) end
    box.cfg({read_only = false})
    settle_quorum()
end

