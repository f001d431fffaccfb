-- Makes a real Tarantool 2.6 appear as 3.1 to the agent, emulating the differences found in Tarantool's documentation
-- and sources. A real Tarantool 3 is left as it is.
if rawget(_G, 'is_as_3') or _TARANTOOL:match('^3%.') then return true end
local beneath = box

local SET_UUID = {cluster = true, replicaset_uuid = true}
local strategy = 'auto'
-- Id of the instance that owns the synchronous write queue.
local owner = 0

local function with(object, changes)
    return setmetatable({}, {
        __index = function(_, key)
            if changes[key] ~= nil then return changes[key]() end
            return object[key]
        end,
        __call = function(_, ...) return object(...) end,
    })
end

local schema = {}
function schema.get(_, key)
    if key == 'cluster' then return nil end
    if key == 'version' then return {'version', 3, 1, 0} end
    return beneath.space._schema:get(key)
end
function schema.replace(_, tuple)
    if SET_UUID[tuple[1]] and tuple[2] ~= beneath.info.cluster.uuid then
        error("Can't reset replica set UUID: it is already assigned")
    end
    return beneath.space._schema:replace(tuple)
end
function schema.on_replace(_, trigger) return beneath.space._schema:on_replace(trigger) end
function schema.delete(_, key) return beneath.space._schema:delete(key) end

local function copy(of)
    local result = {}
    for key, value in pairs(of) do result[key] = value end
    return result
end

local function configure(cfg)
    cfg = copy(cfg or {})
    strategy = cfg.bootstrap_strategy or strategy
    if cfg.replication_connect_quorum ~= nil and strategy ~= 'legacy' then error('that quorum is not heeded') end
    cfg.bootstrap_strategy = nil
    beneath.cfg(cfg)
    if not beneath.info.ro and beneath.space._schema:get('replicaset_uuid') == nil then
        beneath.space._schema:replace({'replicaset_uuid', beneath.info.cluster.uuid})
    end
end

local function is_foreign() return owner ~= 0 and owner ~= beneath.info.id end

-- Resolve `box.info` lazily, because it is unavailable before the first `box.cfg` call.
local info = with(setmetatable({}, {
    __index = function(_, key) return beneath.info[key] end,
    __call = function() return beneath.info() end,
}), {
    cluster = function() return {} end,
    replicaset = function() return {uuid = beneath.info.cluster.uuid} end,
    ro = function() return beneath.info.ro or is_foreign() end,
    synchro = function() return {queue = {owner = owner, len = 0}, quorum = beneath.cfg.replication_synchro_quorum} end,
})

local as_3 = with(beneath, {
    info = function() return info end,
    space = function() return with(beneath.space, {_schema = function() return schema end}) end,
    ctl = function()
        return with(beneath.ctl, {promote = function() return function() owner = beneath.info.id end end})
    end,
    cfg = function()
        if type(beneath.cfg) == 'function' then return configure end
        local cfg = copy(beneath.cfg)
        cfg.bootstrap_strategy = strategy
        return setmetatable(cfg, {__call = function(_, changes) return configure(changes) end})
    end,
})

local load = loadstring
rawset(_G, 'loadstring', function(code, name)
    local program, err = load(code, name)
    if program == nil or not tostring(name):startswith('=muster') then return program, err end
    return setfenv(program, setmetatable({box = as_3, _TARANTOOL = '3.1.0-0-gstandin'}, {__index = _G}))
end)
rawset(_G, 'is_as_3', true)
return true
