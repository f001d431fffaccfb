-- Detects divergence with a replicated history of epochs (`turns`): each primary and the position where it started. A
-- replica that is past that position, or has an epoch unknown to the primary, has writes that the set lacks, and
-- replication would never reconcile them.

local SUCCESSION = 'muster_succession'
local TURNS_MAX = 32
-- A WAL position that no database ever reaches.
local ANY = 2 ^ 53
-- How long a new primary's epoch record may arrive after writes that were in flight when the epoch started.
local TURN_LATE_S = 0.1

local function turns_in(schema, options)
    local record = schema:get(SUCCESSION, options)
    return record ~= nil and record[2] or {}
end

-- Returns the number of the latest epoch in a replica set's history of primaries.
local function turn_number(turns)
    local last = turns[#turns]
    return last ~= nil and last[3] or 0
end

-- Returns the term of the last PROMOTE record, with which a primary claims the synchronous queue. Nil before 2.10.
local function queue_term()
    local synchro = box.info.synchro
    return synchro ~= nil and synchro.queue.term or nil
end

-- Records a new epoch as the primary's first write. Nothing may yield after writes are enabled, or the position would
-- miss writes that replicas receive before this record. `is_late`: such writes may exist.
local function begin_turn(is_late)
    local turns = turns_in(box.space._schema)
    while #turns >= TURNS_MAX do table.remove(turns, 1) end
    local at = position()
    if is_late then at[tostring(box.info.id)] = ANY end
    -- Use the registry's term, so that the later of two primaries has the higher epoch even if they never synced.
    local number = math.max(turn_number(turns) + 1, kept.lease ~= nil and kept.lease.term or 0)
    table.insert(turns, {require('uuid').str(), at, number, box.info.id, queue_term()})
    kept.turn_is_due = not pcall(box.space._schema.replace, box.space._schema, {SUCCESSION, turns})
end

-- Describes local writes past the start of a primary's epoch, or returns nil. `but` is a member id to ignore.
local function surplus_over(turn, but)
    local surplus = 0
    for id, lsn in pairs(position()) do
        if id ~= tostring(but) then surplus = surplus + math.max(0, lsn - (turn[2][id] or 0)) end
    end
    -- The PROMOTE record precedes the epoch. A replica that is past it without its term has another write in its place.
    if (queue_term() or ANY) < (turn[5] or 0) and reaches(turn[2]) then surplus = surplus + 1 end
    return surplus > 0 and ('the replica has %d %s that the primary lacks'):format(surplus, surplus == 1 and 'change' or 'changes')
        or nil
end

-- Returns the first of a primary's epochs that this database lacks, and whether they include its own last one.
local function compare_turns(turns)
    local index, last = {}, 0
    for at, turn in ipairs(turns) do index[turn[1]] = at end
    local own = turns_in(box.space._schema)
    for _, turn in ipairs(own) do last = math.max(last, index[turn[1]] or 0) end
    return turns[last + 1], #own == 0 or index[own[#own][1]] ~= nil
end

local function surplus_over_next(turns)
    local after = compare_turns(turns)
    return after ~= nil and surplus_over(after) or nil
end

-- Describes the local writes that a primary with these epochs lacks, or returns nil.
local function find_surplus(turns)
    local after, is_known = compare_turns(turns)
    if after ~= nil then return surplus_over(after) end
    if is_known then return nil end
    -- A primary that lost its own epoch with its WAL tail is merely behind, until it begins another.
    local own = turns_in(box.space._schema)
    local author = box.space._cluster:get(own[#own][4] or 0)
    return (author == nil or author[2] ~= kept.master_uuid) and 'the replica accepted writes that the primary lacks' or nil
end

local function connect_to(master)
    return netbox.connect(master.uri, {connect_timeout = CONNECT_S})
end

-- Returns a remote database's epoch history, or nil if it does not respond.
local function turns_at(connection)
    local ok, turns = pcall(function() return turns_in(connection.space._schema, {timeout = CONNECT_S}) end)
    return ok and turns or nil
end

-- A database that lost its WAL tail, as in a power loss, gets its own writes back from peers only if it connects before
-- becoming a replica. That is the case while it waits for a connect quorum.
local function replicate_from(uris)
    local patience = {replication_connect_quorum = 1, replication_connect_timeout = CONNECT_S, replication_sync_timeout = CONNECT_S}
    with_options(patience, function() box.cfg({replication = uris}) end)
end

-- Whether replication passed the start of an epoch without returning this database's own lost writes. Versions with the
-- status `waiting_for_own_rows` ask for them only in the first `box.cfg` call, which has no sources.
local function has_skipped_own_writes(turn)
    if turn == nil or turn[4] == nil then return false end
    local at, author, own = position(), tostring(turn[4]), tostring(box.info.id)
    return (at[author] or 0) > (turn[2][author] or 0) and (at[own] or 0) < (turn[2][own] or 0)
end

-- Starts replicating once this database is known to have no writes that the primary lacks.
local function try_to_follow(master)
    local connection = connect_to(master)
    local turns = turns_at(connection)
    connection:close()
    if turns == nil or kept.follows ~= master then return end
    master.diverged = find_surplus(turns)
    if master.diverged == nil then replicate_from({master.uri}) end
    master.is_settled = true
end

-- Polls the primary's epochs while replicating, because Tarantool reconnects unconditionally. A primary that lost its
-- WAL tail reuses those sequence numbers, first for its epoch record, and a replica with the old writes silently skips
-- the new ones.
local function watch_turns(master)
    local connection
    while kept.follows == master and master.diverged == nil do
        connection = connection or connect_to(master)
        local turns = turns_at(connection)
        if turns == nil then
            connection:close()
            connection = nil
        elseif surplus_over_next(turns) ~= nil then
            fiber.sleep(TURN_LATE_S)
            master.diverged = master.diverged or surplus_over_next(turns)
        elseif has_skipped_own_writes(turns[#turns]) then
            master.diverged = 'the replica lost some of its own writes, and replication did not return them'
        end
        if master.diverged == nil then fiber.sleep(CONNECT_S) end
    end
    if connection ~= nil then connection:close() end
    if kept.follows == master then box.cfg({replication = {}}) end
end

-- Rejects an epoch record on a diverged replica: it holds the whole history and would erase the evidence.
local function refuse_foreign_turn(old, new)
    local master = kept.follows
    if master == nil or new == nil or new[1] ~= SUCCESSION or box.session.type() ~= 'applier' then return end
    local own, turns = old ~= nil and old[2] or {}, new[2]
    local last, before, turn = own[#own], turns[#turns - 1], turns[#turns]
    local has_missed = (last and last[1]) ~= (before and before[1])
    local wrong = has_missed and 'the replica has changes that the primary lacks' or turn[4] ~= nil and surplus_over(turn, turn[4])
    if not wrong then return end
    master.diverged = wrong
    error(wrong, 0)
end

local function watch_master()
    if not kept.guards_turns then
        kept.guards_turns = true
        box.space._schema:on_replace(refuse_foreign_turn)
    end
    -- The database bootstrapped from its replication source, so `follow` never recorded it as the primary.
    local from = box.cfg.replication or {}
    if kept.follows == nil and #from == 1 and kept.master_uuid ~= nil and kept.master_uuid ~= box.info.uuid then
        kept.follows = {uri = from[1], is_settled = true}
    end
    local master = kept.follows
    if master == nil or not master.is_settled or master.is_watched then return end
    master.is_watched = true
    fiber.create(function()
        if not pcall(watch_turns, master) then master.is_watched = false end
    end)
end

local function follow(master_uri)
    local master = {uri = master_uri}
    box.cfg({replication = {}})
    kept.follows = master
    pcall(try_to_follow, master)
    watch_master()
    if master.is_settled then return end
    fiber.create(function()
        while kept.follows == master and not master.is_settled do
            fiber.sleep(CONNECT_S)
            pcall(try_to_follow, master)
        end
        watch_master()
    end)
end

-- Replicates from all of the given Tarantool URIs. An empty list stops replication.
local function follow_all(uris)
    kept.follows = nil
    if #uris == 0 or not pcall(replicate_from, uris) then box.cfg({replication = uris}) end
end

-- Whether the data ends before the primary joined the set, which is where the primary's WAL starts. Tarantool shows no
-- error for that gap, because `box.info.replication` lists only known members.
local function predates_master()
    local is_following = kept.follows ~= nil and kept.follows.is_settled and kept.master_uuid ~= nil
    return is_following and box.space._cluster.index.uuid:get(kept.master_uuid) == nil
end

local function sources()
    local master = kept.follows
    if master ~= nil and (not master.is_settled or master.diverged ~= nil) then return list({master.uri}) end
    return list({unpack(box.cfg.replication or {})})
end

