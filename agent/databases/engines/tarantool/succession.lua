-- Who has taken the writes of the set, one after another, and how far its data went each time. It is a part of the data. Whoever has more than
-- that, or a turn of its own that the master does not know, has writes that the set lacks: following the master, it would stay different for ever.

local SUCCESSION = 'muster_succession'
local TURNS_MAX = 32
-- What nobody reaches.
local ANY = 2 ^ 53
-- How long the record of a turn may come after writes that were on their way when it began.
local TURN_LATE_S = 0.1

local function turns_in(schema, options)
    local record = schema:get(SUCCESSION, options)
    return record ~= nil and record[2] or {}
end

-- Of the last one.
local function turn_number(turns)
    local last = turns[#turns]
    return last ~= nil and last[3] or 0
end

-- The first write of a turn. Nothing may yield since writes were let in, or the position would lack some that others get before they hear of
-- this turn. `is_late`: there may have been some.
local function begin_turn(is_late)
    local turns = turns_in(box.space._schema)
    while #turns >= TURNS_MAX do table.remove(turns, 1) end
    local at = position()
    if is_late then at[tostring(box.info.id)] = ANY end
    -- As the registry counts masters, so that the later one of two has the higher number, though neither knows of the other one.
    local number = math.max(turn_number(turns) + 1, kept.lease ~= nil and kept.lease.term or 0)
    table.insert(turns, {require('uuid').str(), at, number, box.info.id})
    kept.turn_is_due = not pcall(box.space._schema.replace, box.space._schema, {SUCCESSION, turns})
end

-- What this database has beyond the position at which that turn began, in words; nil: nothing. `but`: the member whose writes do not count.
local function surplus_over(turn, but)
    local surplus = 0
    for id, lsn in pairs(position()) do
        if id ~= tostring(but) then surplus = surplus + math.max(0, lsn - (turn[2][id] or 0)) end
    end
    return surplus > 0 and ('it has %d %s that its master lacks'):format(surplus, surplus == 1 and 'change' or 'changes')
        or nil
end

-- The first of these turns that this database has not heard of, if any; and whether its own last one is among them.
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

-- What this database has and a master with these turns lacks, in words; nil: nothing.
local function find_surplus(turns)
    local after, is_known = compare_turns(turns)
    if after ~= nil then return surplus_over(after) end
    return not is_known and 'it has taken writes that its master does not know' or nil
end

local function connect_to(master)
    return netbox.connect(master.uri, {connect_timeout = CONNECT_S})
end

-- Nil: it does not answer.
local function turns_at(connection)
    local ok, turns = pcall(function() return turns_in(connection.space._schema, {timeout = CONNECT_S}) end)
    return ok and turns or nil
end

-- A database that has lost the end of its own journal, as in a power cut, gets that back from others only if it is no replica yet when it
-- connects: that is so while it waits for connections.
local function replicate_from(uris)
    local patience = {replication_connect_quorum = 1, replication_connect_timeout = CONNECT_S, replication_sync_timeout = CONNECT_S}
    with_options(patience, function() box.cfg({replication = uris}) end)
end

-- Replicates from the master once it is certain that this database has nothing that the master lacks.
local function try_to_follow(master)
    local connection = connect_to(master)
    local turns = turns_at(connection)
    connection:close()
    if turns == nil or kept.follows ~= master then return end
    master.diverged = find_surplus(turns)
    if master.diverged == nil then replicate_from({master.uri}) end
    master.is_settled = true
end

-- The engine connects to its master again by itself, whatever has become of that one. A master that has lost the end of its journal, as in a power
-- cut, gives the numbers of those writes to new ones, the record of its turn first. A replica that has the former ones skips these without a word.
-- So it asks for the turns of its master for as long as it follows.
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
        end
        if master.diverged == nil then fiber.sleep(CONNECT_S) end
    end
    if connection ~= nil then connection:close() end
    if kept.follows == master then box.cfg({replication = {}}) end
end

-- The record of a turn has all before it, too: taken by a database that differs, it would wipe out the evidence.
local function refuse_foreign_turn(old, new)
    local master = kept.follows
    if master == nil or new == nil or new[1] ~= SUCCESSION or box.session.type() ~= 'applier' then return end
    local own, turns = old ~= nil and old[2] or {}, new[2]
    local last, before, turn = own[#own], turns[#turns - 1], turns[#turns]
    local has_missed = (last and last[1]) ~= (before and before[1])
    local wrong = has_missed and 'it has changes that its master lacks' or turn[4] ~= nil and surplus_over(turn, turn[4])
    if not wrong then return end
    master.diverged = wrong
    error(wrong, 0)
end

local function watch_master()
    if not kept.guards_turns then
        kept.guards_turns = true
        box.space._schema:on_replace(refuse_foreign_turn)
    end
    -- It has joined the set there, and was never told to follow.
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

-- Replicates from all of these, or from nobody.
local function follow_all(uris)
    kept.follows = nil
    if #uris == 0 or not pcall(replicate_from, uris) then box.cfg({replication = uris}) end
end

local function sources()
    local master = kept.follows
    if master ~= nil and (not master.is_settled or master.diverged ~= nil) then return list({master.uri}) end
    return list({unpack(box.cfg.replication or {})})
end

