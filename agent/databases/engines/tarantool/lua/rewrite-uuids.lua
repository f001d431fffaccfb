-- Rewrites the data in this directory for another instance and replica set uuid. Runs standalone and needs exclusive
-- access.

local import = ...
local fio = require('fio')
local json = require('json')
local data_loading = import('data-loading')
local set_uuid = import('set-uuid')

local own_uuid, set, memory = arg[1], arg[2], tonumber(arg[3])
local SCHEMA, CLUSTER, OWN_SPACES = 272, 320, 512

local function respond(result)
    print(json.encode(result))
    os.exit(0)
end

-- Whether a snapshot has the desired instance and set uuids. Reads only its first records, to avoid a load.
local function fits(snapshot)
    local knows_instance, sets = false, {}
    for _, row in require('xlog').pairs(snapshot) do
        -- Raft and synchronous queue records belong to no space.
        local space, tuple = row.BODY.space_id or 0, row.BODY.tuple
        if space >= OWN_SPACES then break end
        if space == SCHEMA then sets[tuple[1]] = tuple[2] end
        if space == CLUSTER and tuple[2] == own_uuid then knows_instance = true end
    end
    return knows_instance and (sets[set_uuid.RECORD] or sets.replicaset_uuid or sets.cluster) == set
end

local snapshots = fio.glob('*.snap')
table.sort(snapshots)
if fits(snapshots[#snapshots]) then respond({files = json.null}) end

data_loading.load_data({
    memtx_memory = memory,
    checkpoint_interval = 0,
    replication_connect_quorum = 0,
    feedback_enabled = false,
    log_level = 2,
})
if box.ctl.promote ~= nil then
    box.cfg({replication_synchro_quorum = 1})
    pcall(box.ctl.promote)
end
local nodes = box.space._cluster
local former = box.info.uuid
-- `_cluster` has few slots, so remove the other nodes. They register again when they join.
for _, row in ipairs(nodes:select()) do
    if row[2] ~= former and row[2] ~= own_uuid then nodes:delete(row[1]) end
end
if nodes.index.uuid:get(own_uuid) == nil then
    local id = 1
    while nodes:get(id) ~= nil do id = id + 1 end
    nodes:insert({id, own_uuid})
end
set_uuid.write(set)
box.snapshot()
respond({files = box.backup.start()})
