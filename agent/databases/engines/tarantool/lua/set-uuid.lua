-- Reads and changes the replica set's uuid.

local import = ...
local node = import('node')

-- `_schema` key for muster's replica set uuid, if it differs from Tarantool's own.
local RECORD = 'muster_replicaset'

-- Since Tarantool 3.0, `box.info.cluster` means a group of replica sets.
local function own_set_uuid()
    return (box.info.replicaset or box.info.cluster).uuid
end

local function read()
    local record = box.space._schema:get(RECORD)
    return record ~= nil and record[2] or own_set_uuid()
end

-- Returns a remote database's set uuid for muster and for Tarantool. A joining node must use the latter.
local function read_remote(connection)
    local function get(key)
        local record = connection.space._schema:get(key, {timeout = node.CONNECT_S})
        return record ~= nil and record[2] or nil
    end
    local own = get('replicaset_uuid') or get('cluster')
    return get(RECORD) or own, own
end

-- Sets the replica set uuid. Since 2.11 Tarantool's own is immutable, so a separate record overrides it.
local function write(uuid)
    local schema = box.space._schema
    if own_set_uuid() ~= uuid then
        local key = schema:get('replicaset_uuid') ~= nil and 'replicaset_uuid' or 'cluster'
        pcall(schema.replace, schema, {key, uuid})
    end
    if own_set_uuid() ~= uuid then
        schema:replace({RECORD, uuid})
    elseif schema:get(RECORD) ~= nil then
        schema:delete(RECORD)
    end
end

return {RECORD = RECORD, read = read, read_remote = read_remote, write = write}
