-- Makes vshard's bucket moves survive a failover. vshard replicates them asynchronously: a source's next primary may
-- not know that a bucket has left, and a destination's may lack a bucket that the source then deletes. So both steps
-- wait for every replica that could be promoted.

local import = ...
local fiber = require('fiber')
local durability = import('durability')
local queue = import('queue')
local state = import('state')
local wal_sync = import('wal-sync')

local REPLICATION_WAIT_S = 15

-- Whether the in-sync and the connected replicas have this primary's writes up to `lsn`; in `safe` mode, a quorum too.
local function is_replicated(lsn)
    local own, confirmed, count = box.info.id, {[box.info.uuid] = true}, 1
    for id, replica in pairs(box.info.replication) do
        local down = replica.downstream
        if id ~= own and down ~= nil and down.status == 'follow' then
            if (down.vclock[own] or 0) < lsn then return false end
            confirmed[replica.uuid], count = true, count + 1
        end
    end
    for uuid in pairs(state.vshard.replicas) do
        if not confirmed[uuid] then return false end
    end
    return not state.is_safe or count >= durability.write_quorum()
end

-- Waits until the writes up to `lsn` would survive a failover, or raises an error.
local function await_replicated(lsn)
    local ends = fiber.clock() + REPLICATION_WAIT_S
    while not is_replicated(lsn) do
        if box.info.ro or fiber.clock() >= ends then error('the replicas have not confirmed the buckets', 0) end
        fiber.sleep(queue.CHECK_S)
    end
    if box.info.ro then error('the replica is no longer the primary', 0) end
end

-- Waits until all writes so far would survive a failover and a power loss, or raises an error.
local function await_durable()
    local lsn = box.info.lsn
    local err = not wal_sync.writes_through() and wal_sync.sync_files({})
    if err then error(err) end
    await_replicated(lsn)
end

-- Before it sends a bucket, vshard checks that the replicas have it as `readonly`, or else pauses for 10 s. Its own
-- wait for them ends at once if the vector clock has a gap, as when a node with a lower id has never been primary.
local function guard_sending(buckets)
    for _, name in ipairs({'replace', 'update'}) do
        buckets[name] = nil
        local write = buckets[name]
        buckets[name] = function(...)
            local bucket = write(...)
            if bucket == nil or box.is_in_txn() then return bucket end
            if bucket[2] == 'readonly' then await_replicated(box.info.lsn) end
            if bucket[2] == 'sending' then await_durable() end
            return bucket
        end
    end
end

-- Passes on a reply to another shard, which acts on it, once the state behind it is durable.
local function once_durable(...)
    local _, err = ...
    if err ~= nil then return ... end
    local ok, failure = pcall(await_durable)
    if not ok then return nil, tostring(failure) end
    return ...
end

-- Replaces one of vshard's functions, or an earlier guard of it.
local function guard(storage, name, guarded)
    local former = state.vshard.guards[name]
    local original = former ~= nil and former.guard == storage[name] and former.original or storage[name]
    storage[name] = function(...) return guarded(original, ...) end
    state.vshard.guards[name] = {guard = storage[name], original = original}
end

local function guard_moves(storage)
    guard(storage, 'bucket_recv', function(receive, ...) return once_durable(receive(...)) end)
    guard(storage, '_call', function(call, name, ...)
        if name == 'bucket_recv' or name == 'recovery_bucket_stat' then return once_durable(call(name, ...)) end
        return call(name, ...)
    end)
    if box.space._bucket ~= nil then guard_sending(box.space._bucket) end
end

-- Returns a storage's connections to the nodes that `cfg` drops or demotes. A lost host closes none, so vshard would
-- wait on them for minutes while a bucket accepts no writes.
local function outdated_connections(storage, cfg)
    local connections = {}
    for set_id, set in pairs(storage.internal and storage.internal.replicasets or {}) do
        for id, replica in pairs(set.replicas) do
            local now = cfg.sharding[set_id] and cfg.sharding[set_id].replicas[id]
            if now == nil or replica == set.master and not now.master then
                table.insert(connections, replica.conn)
            end
        end
    end
    return connections
end

return {
    await_durable = await_durable,
    guard_moves = guard_moves,
    outdated_connections = outdated_connections,
}
