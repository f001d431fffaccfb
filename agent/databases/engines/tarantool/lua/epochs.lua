-- Detects divergence with a replicated history of epochs: each primary and the position where it started. A replica
-- that is past that position, or has an epoch unknown to the primary, has writes that the set lacks, and replication
-- would never reconcile them. An epoch is stored as {uuid, position, number, id of its primary, term of the queue}.

local import = ...
local node = import('node')
local state = import('state')

-- `_schema` key of the history.
local RECORD = 'muster_succession'
local EPOCHS_MAX = 32
-- A WAL position that no database ever reaches.
local ANY = 2 ^ 53

local function read(schema, options)
    local record = schema:get(RECORD, options)
    return record ~= nil and record[2] or {}
end

-- Returns the number of the latest epoch in a replica set's history of primaries.
local function latest_number(history)
    local last = history[#history]
    return last ~= nil and last[3] or 0
end

-- Returns the term of the last PROMOTE record, with which a primary claims the synchronous queue. Nil before 2.10.
local function queue_term()
    local synchro = box.info.synchro
    return synchro ~= nil and synchro.queue.term or nil
end

-- Records a new epoch as the primary's first write. Nothing may yield after writes are enabled, or the position would
-- miss writes that replicas receive before this record. `is_late`: such writes may exist.
local function begin(is_late)
    local history = read(box.space._schema)
    while #history >= EPOCHS_MAX do table.remove(history, 1) end
    local at = node.position()
    if is_late then at[tostring(box.info.id)] = ANY end
    -- Use the registry's term, so that the later of two primaries has the higher epoch even if they never synced.
    local number = math.max(latest_number(history) + 1, state.lease ~= nil and state.lease.term or 0)
    table.insert(history, {require('uuid').str(), at, number, box.info.id, queue_term()})
    -- The lease's fiber retries while `turn_is_due` is set.
    state.turn_is_due = not pcall(box.space._schema.replace, box.space._schema, {RECORD, history})
end

-- Describes local writes past the start of a primary's epoch, or returns nil. Ignores the node `ignored_id`.
local function surplus_over(epoch, ignored_id)
    local surplus = 0
    for id, lsn in pairs(node.position()) do
        if id ~= tostring(ignored_id) then surplus = surplus + math.max(0, lsn - (epoch[2][id] or 0)) end
    end
    -- The PROMOTE record precedes the epoch. A replica that is past it without its term has another write in its place.
    if (queue_term() or ANY) < (epoch[5] or 0) and node.reaches(epoch[2]) then surplus = surplus + 1 end
    if surplus == 0 then return nil end
    return ('the replica has %d %s that the primary lacks'):format(surplus, surplus == 1 and 'change' or 'changes')
end

-- Returns the first of a primary's epochs that this database lacks, and whether they include its own last one.
local function compare(history)
    local index, last = {}, 0
    for at, epoch in ipairs(history) do index[epoch[1]] = at end
    local own = read(box.space._schema)
    for _, epoch in ipairs(own) do last = math.max(last, index[epoch[1]] or 0) end
    return history[last + 1], #own == 0 or index[own[#own][1]] ~= nil
end

local function surplus_over_next(history)
    local after = compare(history)
    return after ~= nil and surplus_over(after) or nil
end

-- Describes the local writes that a primary with these epochs lacks, or returns nil.
local function find_surplus(history)
    local after, is_known = compare(history)
    if after ~= nil then return surplus_over(after) end
    if is_known then return nil end
    -- A primary that lost its own epoch with its WAL tail is merely behind, until it begins another.
    local own = read(box.space._schema)
    local author = box.space._cluster:get(own[#own][4] or 0)
    if author ~= nil and author[2] == state.master_uuid then return nil end
    return 'the replica accepted writes that the primary lacks'
end

-- Whether replication passed the start of an epoch without returning this database's own lost writes. Versions with the
-- status `waiting_for_own_rows` ask for them only in the first `box.cfg` call, which has no sources.
local function has_skipped_own_writes(epoch)
    if epoch == nil or epoch[4] == nil then return false end
    local at, author, own = node.position(), tostring(epoch[4]), tostring(box.info.id)
    return (at[author] or 0) > (epoch[2][author] or 0) and (at[own] or 0) < (epoch[2][own] or 0)
end

return {
    RECORD = RECORD,
    read = read,
    latest_number = latest_number,
    begin = begin,
    surplus_over = surplus_over,
    surplus_over_next = surplus_over_next,
    find_surplus = find_surplus,
    has_skipped_own_writes = has_skipped_own_writes,
}
