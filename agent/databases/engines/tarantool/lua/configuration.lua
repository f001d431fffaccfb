-- Applies the configurations that config-plan.ts has planned.

local import = ...
local fio = require('fio')
local socket = require('socket')
local uri = require('uri')
local barrier = import('barrier')
local clients = import('clients')
local data_loading = import('data-loading')
local durability = import('durability')
local epochs = import('epochs')
local joining = import('joining')
local logins = import('logins')
local node = import('node')
local options = import('options')
local primary_role = import('primary-role')
local queue = import('queue')
local replication = import('replication')
local set_uuid = import('set-uuid')
local state = import('state')
local wal_sync = import('wal-sync')

-- Checks that the address can be bound, because Tarantool exits at startup otherwise.
local function refuse_listen(listen)
    local address = uri.parse(listen)
    if address == nil then return 'is not a valid address' end
    if address.unix ~= nil then return nil end
    local host = address.host
    if host == nil or host == '*' then host = '0.0.0.0' end
    local server = socket.tcp_server(host, tonumber(address.service) or address.service, function() end)
    if server == nil then return 'cannot listen on this address; check whether it is in use' end
    server:close()
end

-- Applies the process's first configuration. Until `box.cfg` returns, any engine error is fatal.
local function start(plan)
    if not node.is_bare() then return end
    local why = refuse_listen(plan.listen)
    if why ~= nil then return {refused = {option = 'listen', reason = why}} end

    local cfg = plan.cfg
    local is_new = #fio.glob('*.snap') == 0
    if is_new and plan.only_loads then return end
    local source
    if is_new then
        cfg.instance_uuid = plan.uuid
        if plan.set ~= nil then
            source, why = joining.find_source(plan.sources, plan.set.uuid, plan.uuid)
            if source == nil and not plan.founds then return {unavailable = why} end
            cfg.replicaset_uuid = source ~= nil and source.set_uuid or plan.set.uuid
        end
    end
    if source ~= nil then
        -- With a connect quorum of 0, Tarantool would bootstrap a new set if the source had just gone down.
        cfg.replication = {source.uri}
        cfg.replication_connect_quorum = 1
    end
    cfg.read_only = not is_new or source ~= nil
    if plan.is_safe and cfg.wal_mode ~= 'fsync' then cfg.wal_mode = wal_sync.safe_wal_mode() end
    if not is_new then queue.block(cfg) end
    local ok, err = pcall(source and joining.join or is_new and data_loading.start_box or data_loading.load_data, cfg)
    if not ok then return {refused = {reason = tostring(err)}} end
    state.options = plan.options
    if not is_new then state.loaded = node.position() end

    if plan.set ~= nil and plan.founds and source == nil then
        local is_own = set_uuid.read() == plan.set.uuid
        if is_new or not is_own then
            queue.enable_writes()
            ok, err = pcall(joining.create_set, plan.set)
        end
        box.cfg({read_only = true})
        if not ok then error(err) end
    end
end

local function follow_sources(plan)
    if not plan.follows then return replication.follow_all(plan.sources) end
    replication.follow(plan.sources[1])
    if state.has_taken_writes then clients.disconnect() end
    state.has_taken_writes = false
end

local function change(plan)
    state.master, state.master_uuid = plan.master, plan.master_uuid
    if plan.seals then primary_role.fence_writes() end
    if plan.founds ~= nil then
        local was_read_only = box.cfg.read_only
        queue.enable_writes()
        local ok, err = pcall(joining.create_set, plan.founds)
        box.cfg({read_only = was_read_only})
        if not ok then error(err) end
    end
    local refused = options.set(plan.options)
    if refused ~= nil then return {refused = refused} end
    state.options = plan.names
    if plan.opens then
        queue.enable_writes()
        epochs.begin()
    end
    if plan.set_uuid ~= nil then set_uuid.write(plan.set_uuid) end
    if plan.logins ~= nil then logins.write(plan.logins) end
    barrier.create()
    if plan.is_safe ~= (state.is_safe == true) then
        durability.set_mode(plan.is_safe)
        pcall(wal_sync.update_attributes)
    end
    if plan.sources ~= nil then follow_sources(plan) end
end

return {start = start, change = change}
