-- Compatibility helpers for different Tarantool versions.

-- `_schema` key for muster's replica set uuid, if it differs from Tarantool's own.
local SET_RECORD = 'muster_replicaset'

-- Since Tarantool 3.0, `box.info.cluster` means a group of replica sets.
local function own_set_uuid()
    return (box.info.replicaset or box.info.cluster).uuid
end

local function set_uuid()
    local record = box.space._schema:get(SET_RECORD)
    return record ~= nil and record[2] or own_set_uuid()
end

-- Returns a remote database's set uuid for muster and for Tarantool. A joining node must use the latter.
local function set_uuids_at(connection)
    local function get(key)
        local record = connection.space._schema:get(key, {timeout = CONNECT_S})
        return record ~= nil and record[2] or nil
    end
    local own = get('replicaset_uuid') or get('cluster')
    return get(SET_RECORD) or own, own
end

-- Sets the replica set uuid. Since 2.11 Tarantool's own is immutable, so a separate record overrides it.
local function call_set(uuid)
    local schema = box.space._schema
    if own_set_uuid() ~= uuid then
        local key = schema:get('replicaset_uuid') ~= nil and 'replicaset_uuid' or 'cluster'
        pcall(schema.replace, schema, {key, uuid})
    end
    if own_set_uuid() ~= uuid then
        schema:replace({SET_RECORD, uuid})
    elseif schema:get(SET_RECORD) ~= nil then
        schema:delete(SET_RECORD)
    end
end

-- Since 2.10 the synchronous queue accepts writes only if it has an owner. A schema of 2.10 or later implies that all
-- replicas support owners.
local function has_owned_queues()
    local version = box.space._schema:get('version')
    return version ~= nil and (version[2] > 2 or version[2] == 2 and version[3] >= 10)
end

-- Before 2.6.2, writes left in the synchronous queue at exit stay there until another node takes it over, and the
-- process crashes if they reach a quorum.
local HAS_STUCK_QUEUES = box.ctl.promote == nil and box.ctl.clear_synchro_queue ~= nil

-- Debian's version, whose defects muster works around through its internals.
local IS_2_6_0 = _TARANTOOL:match('^2%.6%.0') ~= nil

