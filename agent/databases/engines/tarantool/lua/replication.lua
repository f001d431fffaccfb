-- Replicates from the primary, for as long as this database has not diverged from it (epochs.lua).

local import = ...
local fiber = require('fiber')
local netbox = require('net.box')
local encoding = import('encoding')
local epochs = import('epochs')
local node = import('node')
local options = import('options')
local state = import('state')

-- How long a new primary's epoch record may arrive after writes that were in flight when the epoch started.
local EPOCH_LATE_S = 0.1

local function connect_to(primary)
    return netbox.connect(primary.uri, {connect_timeout = node.CONNECT_S})
end

-- Returns a remote database's epoch history, or nil if it does not respond.
local function epochs_at(connection)
    local ok, history = pcall(function() return epochs.read(connection.space._schema, {timeout = node.CONNECT_S}) end)
    return ok and history or nil
end

-- A database that lost its WAL tail, as in a power loss, gets its own writes back from peers only if it connects before
-- becoming a replica. That is the case while it waits for a connect quorum.
local function replicate_from(uris)
    local timeouts = {
        replication_connect_quorum = 1,
        replication_connect_timeout = node.CONNECT_S,
        replication_sync_timeout = node.CONNECT_S,
    }
    options.override(timeouts, function() box.cfg({replication = uris}) end)
end

-- Starts replicating once this database is known to have no writes that the primary lacks.
local function try_to_follow(primary)
    local connection = connect_to(primary)
    local history = epochs_at(connection)
    connection:close()
    if history == nil or state.follows ~= primary then return end
    primary.diverged = epochs.find_surplus(history)
    if primary.diverged == nil then replicate_from({primary.uri}) end
    primary.is_settled = true
end

-- Polls the primary's epochs while replicating, because Tarantool reconnects unconditionally. A primary that lost its
-- WAL tail reuses those sequence numbers, first for its epoch record, and a replica with the old writes silently skips
-- the new ones.
local function watch_epochs(primary)
    local connection
    while state.follows == primary and primary.diverged == nil do
        connection = connection or connect_to(primary)
        local history = epochs_at(connection)
        if history == nil then
            connection:close()
            connection = nil
        elseif epochs.surplus_over_next(history) ~= nil then
            fiber.sleep(EPOCH_LATE_S)
            primary.diverged = primary.diverged or epochs.surplus_over_next(history)
        elseif epochs.has_skipped_own_writes(history[#history]) then
            primary.diverged = 'the replica lost some of its own writes, and replication did not return them'
        end
        if primary.diverged == nil then fiber.sleep(node.CONNECT_S) end
    end
    if connection ~= nil then connection:close() end
    if state.follows == primary then box.cfg({replication = {}}) end
end

-- Rejects an epoch record on a diverged replica: it holds the whole history and would erase the evidence.
local function refuse_foreign_epoch(old, new)
    local primary = state.follows
    if primary == nil or new == nil or new[1] ~= epochs.RECORD or box.session.type() ~= 'applier' then return end
    local own, history = old ~= nil and old[2] or {}, new[2]
    local last, before, epoch = own[#own], history[#history - 1], history[#history]
    local has_missed = (last and last[1]) ~= (before and before[1])
    local divergence = has_missed and 'the replica has changes that the primary lacks'
        or epoch[4] ~= nil and epochs.surplus_over(epoch, epoch[4])
    if not divergence then return end
    primary.diverged = divergence
    error(divergence, 0)
end

local function watch_primary()
    if not state.guards_turns then
        state.guards_turns = true
        box.space._schema:on_replace(refuse_foreign_epoch)
    end
    -- The database bootstrapped from its replication source, so `follow` never recorded it as the primary.
    local from = box.cfg.replication or {}
    if state.follows == nil and #from == 1 and state.master_uuid ~= nil and state.master_uuid ~= box.info.uuid then
        state.follows = {uri = from[1], is_settled = true}
    end
    local primary = state.follows
    if primary == nil or not primary.is_settled or primary.is_watched then return end
    primary.is_watched = true
    fiber.create(function()
        if not pcall(watch_epochs, primary) then primary.is_watched = false end
    end)
end

local function follow(primary_uri)
    local primary = {uri = primary_uri}
    box.cfg({replication = {}})
    state.follows = primary
    pcall(try_to_follow, primary)
    watch_primary()
    if primary.is_settled then return end
    fiber.create(function()
        while state.follows == primary and not primary.is_settled do
            fiber.sleep(node.CONNECT_S)
            pcall(try_to_follow, primary)
        end
        watch_primary()
    end)
end

-- Replicates from all of the given Tarantool URIs. An empty list stops replication.
local function follow_all(uris)
    state.follows = nil
    if #uris == 0 or not pcall(replicate_from, uris) then box.cfg({replication = uris}) end
end

-- Stops replicating. A divergence that was found stays known.
local function stop()
    if state.follows ~= nil and state.follows.diverged == nil then state.follows = nil end
    box.cfg({replication = {}})
end

-- Whether the data ends before the primary joined the set, which is where the primary's WAL starts. Tarantool shows no
-- error for that gap, because `box.info.replication` lists only known nodes.
local function predates_primary()
    local is_following = state.follows ~= nil and state.follows.is_settled and state.master_uuid ~= nil
    return is_following and box.space._cluster.index.uuid:get(state.master_uuid) == nil
end

local function sources()
    local primary = state.follows
    local is_waiting = primary ~= nil and (not primary.is_settled or primary.diverged ~= nil)
    return encoding.list(is_waiting and {primary.uri} or {unpack(box.cfg.replication or {})})
end

return {
    replicate_from = replicate_from,
    watch_primary = watch_primary,
    follow = follow,
    follow_all = follow_all,
    stop = stop,
    predates_primary = predates_primary,
    sources = sources,
}
