-- Reads, validates and sets `box.cfg` options.

local import = ...
local fiber = require('fiber')
local state = import('state')

-- An unreachable quorum: more replicas than a set can have.
local UNREACHABLE_QUORUM = 31

-- Recomputes the effective write quorum. See queue-repairs.lua.
local function refresh_quorum()
    if state.settle_quorum ~= nil then pcall(state.settle_quorum) end
end

-- Runs a function with temporary `box.cfg` options. Calls are serialized, so none restores another's values.
local function override(options, run)
    -- `options_turn` is a mutex.
    state.options_turn = state.options_turn or fiber.channel(1)
    state.options_turn:put(true)
    local before = {}
    for name in pairs(options) do before[name] = box.cfg[name] end
    local ok, result = pcall(function()
        box.cfg(options)
        return run()
    end)
    local is_back, err = pcall(box.cfg, before)
    refresh_quorum()
    state.options_turn:get()
    if not ok then error(result, 0) end
    if not is_back then error(err, 0) end
    return result
end

-- While the synchronous queue is blocked (queue.lua), `state.quorum` holds the configured write quorum.
local function get(name)
    if name == 'replication_synchro_quorum' and state.quorum ~= nil then return state.quorum end
    return box.cfg[name]
end

local function set_one(name, value)
    if name ~= 'replication_synchro_quorum' or state.quorum == nil then
        box.cfg({[name] = value})
        return refresh_quorum()
    end
    local quorum = value == nil and 1 or value
    if type(quorum) ~= 'number' or quorum < 1 or quorum > UNREACHABLE_QUORUM then
        error('must be a number from 1 to ' .. UNREACHABLE_QUORUM, 0)
    end
    state.quorum = quorum
end

-- Sets `box.cfg` options one at a time, and rolls back the earlier ones if one is rejected.
local function set(options)
    local done = {}
    for _, option in ipairs(options) do
        local before = get(option.name)
        local ok, err = pcall(set_one, option.name, option.value)
        if not ok then
            for at = #done, 1, -1 do
                pcall(set_one, done[at].name, done[at].before == nil and box.NULL or done[at].before)
            end
            return {option = option.name, reason = tostring(err)}
        end
        table.insert(done, {name = option.name, before = before})
    end
end

-- Validates option names and types. `box.cfg` checks all options before setting any, so adding unknown ones prevents
-- any change. The check order depends on the names and their count, hence several attempts.
local function validate(params)
    for _, option in ipairs(params.options) do
        for try = 1, 32 do
            local cfg = {[option.name] = option.value}
            for more = 1, try % 2 == 0 and 1 or 3 do cfg[('muster_asks_%d_%d'):format(try, more)] = true end
            local _, err = pcall(box.cfg, cfg)
            if not tostring(err):find('muster_asks_', 1, true) then
                return {refused = {option = option.name, reason = tostring(err)}}
            end
        end
    end
    return {judged = true}
end

return {
    UNREACHABLE_QUORUM = UNREACHABLE_QUORUM,
    refresh_quorum = refresh_quorum,
    override = override,
    get = get,
    set = set,
    validate = validate,
}
