-- Manages Tarantool's synchronous queue. A write to a synchronous space, and every write after it, waits there until
-- enough replicas have it. The queue is replicated and has one owner; no other node can write until it is empty.

local import = ...
local ffi = require('ffi')
local fiber = require('fiber')
local barrier = import('barrier')
local options = import('options')
local state = import('state')
local versions = import('versions')

-- How long queued writes may still wait for replicas when the primary is fenced.
local WAIT_S = 0.1
local CHECK_S = 0.002
local SLOW_WAL_S = 5
-- Stands for a zero timeout, which Tarantool rejects.
local NO_S = 0.001

local function sync_spaces()
    return box.space._space:pairs():filter(function(space)
        return type(space[6]) == 'table' and space[6].is_sync == true
    end)
end

local function has_sync_spaces()
    return not sync_spaces():is_null()
end

-- Fails the writes that have waited for replicas longer than the timeout, so that none hangs forever or is later
-- acknowledged although the next primary may lack it.
local function drain(timeout_s)
    if not has_sync_spaces() then return end
    local function is_empty()
        local synchro = box.info.synchro
        return synchro ~= nil and synchro.queue.len == 0
    end
    options.override({replication_synchro_timeout = math.max(timeout_s, NO_S)}, function()
        local ends = fiber.clock() + timeout_s
        while fiber.clock() < ends and not is_empty() do fiber.sleep(CHECK_S) end
        box.cfg({replication_synchro_timeout = NO_S})
        -- Tarantool before 2.8.1 has no synchronous queue length. Each yield lets waiting writes notice the timeout.
        for _ = 1, 10 do
            if is_empty() then break end
            fiber.sleep(CHECK_S)
        end
    end)
end

local function needs_queue()
    local synchro = box.info.synchro
    local owner = synchro ~= nil and synchro.queue.owner or 0
    return owner ~= 0 and owner ~= box.info.id or has_sync_spaces() or versions.has_owned_queues() or state.is_safe
end

-- Sets an unreachable write quorum before loading data, as Tarantool before 2.6.2 crashes on leftover writes.
local function block(cfg)
    if not versions.HAS_STUCK_QUEUES then return end
    state.quorum = cfg.replication_synchro_quorum or 1
    cfg.replication_synchro_quorum = options.UNREACHABLE_QUORUM
end

-- Whether a promotion was attempted and the synchronous queue still blocks writes.
local function is_stuck()
    return state.probe ~= nil and state.probe:is_empty() and state.has_probed == true
end

if versions.IS_2_6_0 then
    pcall(ffi.cdef, [[
        extern struct { void *queue[2]; uint32_t owner; } txn_limbo;
        void txn_limbo_force_empty(void *, int64_t);
    ]])
end

-- Returns the internal synchronous queue of 2.6.0.
local function limbo()
    return ffi.C.txn_limbo
end

-- The declaration fails in a process whose table of FFI types is full, as agents before 0.6.0 leave it.
local HAS_LIMBO = versions.IS_2_6_0 and pcall(limbo)

-- A primary that is its own quorum may have no replica to take its queue over, and may commit it alone. Tarantool
-- offers that only for another node's queue. The call yields, which compiled code must not.
local function commit_own_queue()
    if limbo().owner == box.info.id then ffi.C.txn_limbo_force_empty(limbo(), box.info.lsn) end
end
jit.off(commit_own_queue)

local function may_have_queued_writes()
    if not HAS_LIMBO then return has_sync_spaces() end
    -- The queue is a circular list, whose head points to itself when it is empty.
    local head = limbo().queue
    return head[0] ~= ffi.cast('void *', head)
end

local function unblock()
    if state.quorum == nil then return end
    if state.quorum == 1 and HAS_LIMBO then commit_own_queue() end
    if state.probe == nil then
        state.probe = fiber.channel(1)
        fiber.create(function() state.probe:put((barrier.pass())) end)
    end
    -- With an empty queue, a late barrier only means a slow disk.
    if state.probe:get(may_have_queued_writes() and WAIT_S or SLOW_WAL_S) == nil then
        state.has_probed = true
        error('the replica stopped with unconfirmed writes, so another replica must become primary first', 0)
    end
    box.cfg({replication_synchro_quorum = state.quorum})
    state.quorum, state.probe, state.has_probed = nil, nil, nil
end

-- Takes over and commits the former primary's queue. The new primary has all acknowledged writes, and need not wait for
-- replicas that may be down.
local function claim()
    local take = box.ctl.promote or box.ctl.clear_synchro_queue
    if take == nil or not needs_queue() then return end
    options.override({replication_synchro_quorum = 1, replication_synchro_timeout = NO_S}, take)
end

-- Enables writes. Claiming the synchronous queue may be slow, so it then checks that the request is current.
local function enable_writes(is_current)
    unblock()
    claim()
    if is_current ~= nil and not is_current() then
        error('the promotion was canceled, or the primary lease has expired', 0)
    end
    box.cfg({read_only = false})
    options.refresh_quorum()
end

return {
    WAIT_S = WAIT_S,
    CHECK_S = CHECK_S,
    sync_spaces = sync_spaces,
    drain = drain,
    block = block,
    is_stuck = is_stuck,
    limbo = limbo,
    claim = claim,
    enable_writes = enable_writes,
}
