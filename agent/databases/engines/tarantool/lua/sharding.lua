-- Runs the application and configures vshard. The request is a `ShardingRequest` of sharding-interface.ts.

local import = ...
local fiber = require('fiber')
local json = require('json')
local bucket_moves = import('bucket-moves')
local bucket_triggers = import('bucket-triggers')
local durability = import('durability')
local node = import('node')
local set_uuid = import('set-uuid')
local sharding_report = import('sharding-report')
local state = import('state')

-- A failed task is repeated after this time, and a running one is reported after the other.
local TASK_RETRY_S, TASK_LATE_S = 5, 60
-- For how long after a change each of the agent's calls wakes the rebalancer.
local WAKE_S = 60

-- Runs `work` once per `key` in a fiber of its own, so that the application's code cannot hold up a failover.
local function run_task(name, key, work)
    local task = state.vshard.tasks[name]
    local is_same = task ~= nil and task.key == key
    if is_same and fiber.clock() < (task.retry_at or math.huge) then return task end
    if task ~= nil and task.is_running then pcall(task.fiber.cancel, task.fiber) end
    task = {key = key, is_running = true, started_at = fiber.clock(), error = is_same and task.error or nil}
    state.vshard.tasks[name] = task
    task.fiber = fiber.create(function()
        local ok, err = pcall(work)
        task.is_running, task.is_done = false, ok
        task.error = not ok and tostring(err) or nil
        task.retry_at = not ok and fiber.clock() + TASK_RETRY_S or nil
    end)
    return task
end

local function task_problem(what, task)
    if task == nil or task.is_done then return nil end
    if task.error ~= nil then return what .. ' failed: ' .. task.error end
    return fiber.clock() - task.started_at > TASK_LATE_S and what .. ' has not returned for a minute' or nil
end

-- vshard's nodes call each other's functions through the global.
local function load_vshard()
    if package.loaded.vshard == nil and package.search('vshard') == nil then return false end
    rawset(_G, 'vshard', require('vshard'))
    return true
end

local function run_application(source, roles)
    local is = {storage = roles.storage ~= nil, router = roles.router ~= nil}
    return run_task('application', ('%s %s %s'):format(is.storage, is.router, source), function()
        load_vshard()
        local ok, err = loadstring(source, '=application')
        if ok then ok, err = pcall(ok, is) end
        -- The application may have added vshard's directory to `package.path`.
        if not load_vshard() then
            error('vshard is not installed on this host; copy it to /usr/local/share/tarantool', 0)
        end
        if not ok then error(err, 0) end
    end)
end

-- vshard must not change `read_only` or replication, because muster controls both.
local function without_box_cfg(cfg)
    cfg = table.deepcopy(cfg)
    local ok, defaults = pcall(require('vshard.cfg').check, {sharding = {}})
    if ok and type(defaults) == 'table' and defaults.box_cfg_mode ~= nil then
        cfg.box_cfg_mode = 'manual'
    else
        -- Older vshard versions always call `box.cfg`, so pass them the current values.
        cfg.listen, cfg.read_only = box.cfg.listen, box.cfg.read_only
        cfg.replication = box.cfg.replication or {}
    end
    return cfg
end

-- Calls `configure` unless `target` already has this configuration. Returns the refusal, if any.
local function apply_once(name, target, cfg, configure)
    local key = tostring(target) .. json.encode(cfg)
    if state.vshard.applied[name] == key then return nil end
    state.vshard.applied[name] = nil
    local ok, err = pcall(configure)
    if not ok then return {option = name, reason = tostring(err)} end
    state.vshard.applied[name] = key
end

-- vshard creates its schema in many transactions, and cannot resume after one that lacked a quorum.
local function may_be_primary()
    if box.info.ro then return false end
    return box.space._bucket ~= nil or not state.is_safe or durability.is_safe_applied() and durability.has_quorum()
end

local function configure_storage(storage, cfg, lagging, is_primary)
    local uuid = box.info.uuid
    local replicas = (cfg.sharding[set_uuid.read()] or {replicas = {}}).replicas
    for _, other in ipairs(lagging) do replicas[other] = nil end
    -- Do not mark a read-only database as `master`, or vshard would make it writable.
    if not is_primary and replicas[uuid] ~= nil then replicas[uuid].master = nil end
    state.vshard.replicas = replicas
    bucket_triggers.repair()
    bucket_moves.guard_moves(storage)
    return apply_once('vshard.storage', storage, cfg, function()
        local outdated = bucket_moves.outdated_connections(storage, cfg)
        storage.cfg(without_box_cfg(cfg), uuid)
        state.vshard.storage_cfg, state.vshard.wakes_until = cfg, fiber.clock() + WAKE_S
        bucket_moves.guard_moves(storage)
        for _, connection in ipairs(outdated) do fiber.new(connection.close, connection) end
    end)
end

-- No bucket moves while any primary has its rebalancer disabled.
local function hold_rebalancer(storage, holds)
    if holds ~= (state.vshard.holds == true) then
        storage[holds and 'rebalancer_disable' or 'rebalancer_enable']()
        state.vshard.holds, state.vshard.wakes_until = holds, fiber.clock() + WAKE_S
    end
    -- The rebalancer sleeps for an hour if it was disabled, or has used weights that changed during its round.
    if not holds and fiber.clock() < state.vshard.wakes_until then storage.rebalancer_wakeup() end
end

-- Continues where a former primary or process stopped. Other buckets mean that something else has bootstrapped.
local function create_buckets(storage, range)
    local ids = box.space._bucket.index[0]
    local first = range.first + ids:len()
    local is_prefix = ids:len() == 0 or ids:min()[1] == range.first and ids:max()[1] == first - 1
    if is_prefix and first <= range.last then
        local ok, err = storage.bucket_force_create(first, range.last - first + 1)
        if not ok then error(err, 0) end
    end
    bucket_moves.await_durable()
end

local function run_storage(storage, request, result)
    local own = request.roles.storage.sharding[set_uuid.read()]
    local replica = own and own.replicas[box.info.uuid]
    -- The data may still be that of another replica set, or of none.
    result.is_starting = replica == nil
    if replica == nil then return end
    local is_primary = replica.master == true and may_be_primary()
    result.refused = configure_storage(storage, request.roles.storage, request.lagging or {}, is_primary)
    if result.refused ~= nil then return end
    local is_empty = box.space._bucket == nil or box.space._bucket:len() == 0
    hold_rebalancer(storage, request.isBootstrapping == true or is_empty and not request.isReady)
    if not request.isBootstrapping then state.vshard.tasks.bootstrap = nil end
    result.is_master = is_primary
    if not is_primary then return end
    local hook, range = sharding_report.schema_hook(), request.creates
    local schema = hook and run_task('schema', hook, hook)
    local bootstrap = range
        and run_task('bootstrap', json.encode(range), function() create_buckets(storage, range) end)
    result.has_created = bootstrap and bootstrap.is_done
    result.problem = result.problem or task_problem('muster_schema()', schema)
        or task_problem('creating the buckets', bootstrap)
end

local function apply(request)
    local roles, result = request.roles, {}
    local has_role = next(roles) ~= nil
    if has_role and (package.loaded.vshard or request.application) and not node.is_loaded() then
        return {unavailable = 'the replica has not loaded its data yet'}
    end
    local application = request.application and run_application(request.application, roles)
    result.problem = task_problem('the application', application)
    -- Serve no request before the application has defined its functions and triggers.
    if application and not application.is_done and next(state.vshard.applied) == nil then
        result.is_starting = true
        return result
    end
    local vshard, hook = package.loaded.vshard, rawget(_G, 'muster_apply')
    result.has_vshard = vshard ~= nil
    if vshard == nil then
        if has_role and type(hook) == 'function' then
            result.refused = apply_once('muster_apply', hook, roles, function() hook(roles) end)
        end
        return result
    end
    if roles.storage ~= nil then
        run_storage(vshard.storage, request, result)
    elseif state.vshard.storage_cfg ~= nil then
        -- A former shard must not go on rebalancing the others.
        result.refused = configure_storage(vshard.storage, state.vshard.storage_cfg, {}, false)
        if result.refused == nil then state.vshard.storage_cfg, state.vshard.applied['vshard.storage'] = nil, nil end
    end
    local refused = roles.router and apply_once('vshard.router', vshard.router, roles.router, function()
        local _, err = vshard.router.cfg(without_box_cfg(roles.router))
        if err ~= nil then error(err, 0) end
    end)
    result.refused = result.refused or refused
    return result
end

return {apply = apply}
