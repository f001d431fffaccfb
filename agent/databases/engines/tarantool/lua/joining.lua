-- Creates a replica set, or joins one.

local import = ...
local ffi = require('ffi')
local netbox = require('net.box')
local data_loading = import('data-loading')
local epochs = import('epochs')
local logins = import('logins')
local node = import('node')
local queue = import('queue')
local replication = import('replication')
local set_uuid = import('set-uuid')
local versions = import('versions')

-- Registers this Tarantool on its replication source: joining a read-only one unregistered ends the process.
local function register_at(connection, uuid)
    local nodes = connection.space._cluster
    if nodes.index.uuid:get(uuid) ~= nil then return end
    local last = nodes.index.primary:select({}, {iterator = 'LE', limit = 1})[1]
    nodes:insert({last == nil and 1 or last[1] + 1, uuid})
end

-- Returns the first node to bootstrap from, or nil and each node's error.
local function find_source(sources, expected_set, uuid)
    local errors = {}
    for _, source in ipairs(sources) do
        local connection = netbox.connect(source.uri, {connect_timeout = node.CONNECT_S})
        local ok, err = connection.state == 'active', connection.error
        if ok then
            ok, err = pcall(function()
                local uuid_there
                uuid_there, source.set_uuid = set_uuid.read_remote(connection)
                if uuid_there ~= expected_set then error('belongs to another replica set', 0) end
                register_at(connection, uuid)
            end)
        end
        connection:close()
        if ok then return source end
        table.insert(errors, source.address .. ': ' .. tostring(err))
    end
    return nil, table.concat(errors, '; ')
end

-- In 2.6.0, a join fails if the source confirms a synchronous write meanwhile. An anonymous replica fetches only the
-- snapshot, and the rest by ordinary replication. It is registered already, so it then just stops being anonymous.
local function join(cfg)
    if not versions.IS_2_6_0 then return data_loading.start_box(cfg) end
    cfg.replication_anon = true
    data_loading.start_box(cfg)
    pcall(ffi.cdef, 'extern bool replication_anon;')
    ffi.C.replication_anon = false
    box.cfg({replication_anon = false})
    -- The first row may confirm a write in the snapshot, which a synchronous queue without an owner rejects.
    local epoch = table.remove(epochs.read(box.space._schema))
    if queue.limbo().owner == 0 then queue.limbo().owner = epoch and epoch[4] or 0 end
    for _, replica in pairs(box.info.replication) do
        if replica.upstream ~= nil and replica.upstream.status ~= 'stopped' then return end
    end
    box.cfg({replication = {}})
    replication.replicate_from(cfg.replication)
end

-- Creates the replica set's uuid, logins and nodes before any client can connect, so that replicas can join even
-- while this database is read-only.
local function create_set(set)
    set_uuid.write(set.uuid)
    logins.write(set.logins)
    for _, uuid in ipairs(set.members) do
        if box.space._cluster.index.uuid:get(uuid) == nil then
            box.space._cluster:insert({box.space._cluster.index.primary:max()[1] + 1, uuid})
        end
    end
end

return {find_source = find_source, join = join, create_set = create_set}
