local internal = {is_rebalancer_active = true, bucket_generation = 0}
local storage = {internal = internal}

local function read_rows(rows)
    for _ in rows() do internal.bucket_generation = internal.bucket_generation + 1 end
end

local function watch_buckets()
    if internal.trigger ~= nil or box.space._bucket == nil then return end
    internal.trigger = box.space._bucket:on_replace(function()
        box.on_commit(read_rows)
        box.on_rollback(read_rows)
    end)
end

function storage.cfg(cfg, uuid)
    internal.current_cfg = cfg
    for _, set in pairs(cfg.sharding) do
        if set.replicas[uuid] ~= nil then internal.is_master = set.replicas[uuid].master == true end
    end
    box.space._schema:on_replace(watch_buckets)
    if internal.is_master and box.space._bucket == nil then
        box.schema.space.create('_bucket'):create_index('pk')
        box.space._schema:replace({'vshard_version'})
    end
    watch_buckets()
end

function storage.bucket_force_create(first, count)
    for id = first, first + count - 1 do box.space._bucket:insert({id, 'active'}) end
    return true
end

function storage.bucket_recv(id)
    box.space._bucket:replace({id, 'receiving'})
    return true
end

function storage.sharded_spaces()
    local spaces = {}
    for _, space in pairs(box.space) do spaces[space.id] = space.index.bucket_id and space end
    return spaces
end

function storage._call() end
function storage.info() return {alerts = {}} end
function storage.rebalancer_disable() internal.is_rebalancer_active, internal.rebalancer_service = false, {activity = 'disabled'} end
function storage.rebalancer_wakeup() internal.rebalancer_service = {activity = 'idling'} end
function storage.rebalancer_enable() internal.is_rebalancer_active = true end

return storage
