-- Rewrites the data in this directory for another instance and replica set uuid. Runs standalone and needs exclusive
-- access.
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
    return knows_instance and (sets[SET_RECORD] or sets.replicaset_uuid or sets.cluster) == set
end

local snapshots = fio.glob('*.snap')
table.sort(snapshots)
if fits(snapshots[#snapshots]) then respond({files = json.null}) end

load_data({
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
local members = box.space._cluster
local former = box.info.uuid
-- `_cluster` has few slots, so remove the other members. They register again when they join.
for _, member in ipairs(members:select()) do
    if member[2] ~= former and member[2] ~= own_uuid then members:delete(member[1]) end
end
if members.index.uuid:get(own_uuid) == nil then
    local id = 1
    while members:get(id) ~= nil do id = id + 1 end
    members:insert({id, own_uuid})
end
call_set(set)
box.snapshot()
respond({files = box.backup.start()})
