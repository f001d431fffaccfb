-- Synchronous spaces: the engine answers a write to them once enough replicas have it. Until then it waits in a queue, and so does each write
-- that comes after it. The queue is replicated, and has one owner: nobody else writes before it is empty.

-- How long writes may still wait for replicas when their master ends its writes.
local QUEUE_S = 0.1
local QUEUE_CHECK_S = 0.002
-- How often it is looked who keeps up with the master, and how many looks one may be behind.
local QUEUE_COUNT_S = 0.3
local QUEUE_COUNTS_MAX = 5
-- The engine takes no zero.
local NO_S = 0.001

local BARRIER = '_muster_barrier'

-- Not left to the seal: a master that has to give way must not change the schema any more.
local function make_barrier()
    if box.info.ro or box.space[BARRIER] ~= nil then return end
    -- Not possible before the schema is upgraded, in 3.0.
    pcall(function() box.schema.space.create(BARRIER, {is_local = true}):create_index('primary') end)
end

-- What is acknowledged may be missing from the vclock for as long as the journal writes it. A write to a local space is allowed on a sealed
-- database and ends, well or not, after all that came before. Where there was a tuple, it needs no more memory.
local function pass_barrier()
    local space = box.space[BARRIER]
    if space == nil then return true end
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

-- See keep_queue_moving.
local function settle_quorum()
    if kept.settle_quorum ~= nil then pcall(kept.settle_quorum) end
end

-- Does something under other options, which get their former values back. One at a time, or the second would take those for the former ones.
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

-- Refuses what has waited for replicas for longer than that. So nobody is told later that a write was done which the next master may lack,
-- and none waits there for ever.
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
        -- Before 2.8.1 nobody tells how long the queue is. Each turn lets those that wait find out.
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

-- More replicas than there can be: no number of them is enough.
local NEVER = 31

-- Before it loads its data.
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

-- Whether it was to take writes, and still cannot.
local function is_queue_stuck()
    return kept.probe ~= nil and kept.probe:is_empty() and kept.has_probed == true
end

local function release_queue()
    if kept.quorum == nil then return end
    if kept.probe == nil then
        kept.probe = fiber.channel(1)
        fiber.create(function() kept.probe:put((pass_barrier())) end)
    end
    if kept.probe:get(QUEUE_S) == nil then
        kept.has_probed = true
        error('it ended while writes waited for replicas, and another one has to take them over', 0)
    end
    box.cfg({replication_synchro_quorum = kept.quorum})
    kept.quorum, kept.probe, kept.has_probed = nil, nil, nil
end

-- Before 2.6.2, one more replica that has a write while the engine notes that enough have it makes it note that again; then it wakes whoever comes next
-- too early, and takes writes for failed that are not, or ends. So a write has to wait there for all replicas that keep up: the last one is the only one
-- that the engine counts. The option keeps its value.
local function keep_queue_moving()
    if not HAS_STUCK_QUEUES or kept.moves_queue then return end
    kept.moves_queue = true
    pcall(ffi.cdef, 'extern int replication_synchro_quorum;')
    local asked = 0
    -- How far its own writes went at the last few looks.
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
    -- No trigger reports that a replica is back, and until it is counted, writes are confirmed twice.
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
        local wanted = math.max(box.cfg.replication_synchro_quorum, 1 + count_followers())
        if not is_polling and needs_polling() then fiber.create(poll) end
        if ffi.C.replication_synchro_quorum == wanted then return end
        -- What waits for one that is gone has enough by now.
        if wanted < asked then fiber.create(box.internal.cfg_set_replication_synchro_quorum) end
        ffi.C.replication_synchro_quorum = wanted
        asked = wanted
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

-- What the former master had in its queue counts as done: whoever is to write here has all that was acknowledged there, and this database need
-- not wait for replicas that may be gone.
local function claim_queue()
    local take = box.ctl.promote or box.ctl.clear_synchro_queue
    if take == nil or not needs_queue() then return end
    with_options({replication_synchro_quorum = 1, replication_synchro_timeout = NO_S}, take)
end

-- Takes writes. What comes before may take long: whoever has given the order says then whether it still counts.
local function open_writes(still_counts)
    release_queue()
    claim_queue()
    if still_counts ~= nil and not still_counts() then error('it was told otherwise meanwhile, or its lease has run out', 0) end
    box.cfg({read_only = false})
    settle_quorum()
end

