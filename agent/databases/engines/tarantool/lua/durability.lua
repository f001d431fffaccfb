-- The `safe` durability mode: a write is acknowledged once enough replicas have it. All application spaces, including
-- new ones, and the system spaces that hold the schema become synchronous. Users and permissions do not: a replica may
-- need a new login in order to receive it, and muster sets its logins on each new primary anyway.

local import = ...
local fiber = require('fiber')
local encoding = import('encoding')
local options = import('options')
local queue = import('queue')
local state = import('state')

-- `_schema` key listing the spaces that were synchronous before `safe` mode and stay so after it.
local RECORD = 'muster_promise'

local OF_SCHEMA = {
    _space = true, _index = true, _func_index = true, _truncate = true, _sequence = true, _sequence_data = true,
    _space_sequence = true, _func = true, _collation = true, _trigger = true,
    _fk_constraint = true, _ck_constraint = true,
}

local function may_be_sync(space)
    local flags = space[6]
    if space[1] <= 511 then return OF_SCHEMA[space[3]] == true end
    return not flags.temporary and flags.group_id ~= 1 and not flags.view
        and (flags.type == nil or flags.type == 'normal')
end

local function with_sync(space, is_sync)
    local flags = encoding.map(space[6])
    flags.is_sync = is_sync or nil
    return {{'=', 6, flags}}
end

local function change_spaces(is_sync, chosen)
    local spaces = box.space._space:pairs():filter(may_be_sync):filter(chosen):totable()
    -- Make the system space `_space` synchronous last, or changing each other space would wait for replicas.
    table.sort(spaces, function(one, other)
        if (one[3] == '_space') ~= (other[3] == '_space') then return other[3] == '_space' end
        return one[1] < other[1]
    end)
    for _, space in ipairs(spaces) do box.space._space:update(space[1], with_sync(space, is_sync)) end
end

local function write_quorum()
    -- In newer versions the option may be a formula.
    local synchro = box.info.synchro
    return synchro ~= nil and synchro.quorum or options.get('replication_synchro_quorum')
end

local function has_quorum()
    local known, own = 1, box.info.id
    for id, replica in pairs(box.info.replication) do
        if id ~= own and replica.downstream ~= nil and replica.downstream.status == 'follow' then known = known + 1 end
    end
    return known >= write_quorum()
end

local NO_QUORUM = 'too few replicas are available for a write quorum'

-- Runs a schema change that must succeed even in an outage. While the quorum is lowered for it, the application's own
-- synchronous spaces (`space_ids`) reject writes, so that none is acknowledged with too few replicas.
local function despite_outage(space_ids, change)
    if has_quorum() then return change() end
    local function refuse() error(NO_QUORUM, 0) end
    local blocked = {}
    for _, id in ipairs(space_ids) do
        if id > 511 then blocked[id] = box.space[id] end
    end
    for _, space in pairs(blocked) do space:before_replace(refuse) end
    local ok, err = pcall(function()
        queue.drain(0)
        options.override({replication_synchro_quorum = 1}, change)
    end)
    for _, space in pairs(blocked) do pcall(space.before_replace, space, nil, refuse) end
    if not ok then error(err, 0) end
end

-- No replica can join while writes wait for a quorum, which could deadlock. So once the quorum has been missing this
-- long, writes are rejected immediately.
local REFUSE_AFTER_S = 5
local REFUSE_CHECK_S = 0.5

local function refuse_while_short()
    if state.watches_quorum then return end
    state.watches_quorum = true
    local short_since, blocked = nil, {}
    local function refuse(_, new)
        -- Never reject writes that arrive by replication, because another node may be the primary by now.
        if short_since == nil or not state.is_safe or box.info.ro then return new end
        error(NO_QUORUM, 0)
    end
    local function check()
        local is_short = state.is_safe and not box.info.ro and not has_quorum()
        short_since = is_short and (short_since or fiber.clock()) or nil
        if short_since ~= nil and fiber.clock() - short_since >= REFUSE_AFTER_S then
            if #blocked > 0 then return end
            blocked = queue.sync_spaces():map(function(space) return box.space[space[1]] end):totable()
            for _, space in ipairs(blocked) do space:before_replace(refuse) end
        else
            for _, space in ipairs(blocked) do pcall(space.before_replace, space, nil, refuse) end
            blocked = {}
        end
    end
    fiber.create(function()
        fiber.name('muster_quorum')
        while true do
            pcall(check)
            fiber.sleep(REFUSE_CHECK_S)
        end
    end)
end

-- Applies the durability mode on the primary, from where it replicates. Waits for a quorum first, because no replica
-- can join while a write is waiting.
local function apply()
    if box.info.ro then return end
    local schema = box.space._schema
    local record = schema:get(RECORD)
    if state.is_safe then
        if record == nil then
            if not has_quorum() then return end
            local before = queue.sync_spaces():map(function(space) return space[1] end):totable()
            schema:replace({RECORD, encoding.list(before)})
        end
        local synchro = box.info.synchro
        if synchro ~= nil and synchro.queue.owner ~= box.info.id then queue.claim() end
        change_spaces(true, function(space) return not space[6].is_sync end)
    elseif record ~= nil then
        local stays = {}
        for _, id in ipairs(record[2]) do stays[id] = true end
        despite_outage(record[2], function()
            change_spaces(false, function(space) return space[6].is_sync and not stays[space[1]] end)
            schema:delete(RECORD)
        end)
    end
end

local function set_mode(is_safe)
    state.is_safe = is_safe
    if is_safe then refuse_while_short() end
    if is_safe and not state.watches_spaces then
        state.watches_spaces = true
        box.space._space:before_replace(function(_, space)
            if space == nil or not state.is_safe or box.info.ro then return space end
            if box.space._schema:get(RECORD) == nil then return space end
            if not may_be_sync(space) or space[6].is_sync then return space end
            return space:update(with_sync(space, true))
        end)
    end
    apply()
end

local function is_safe_applied()
    return state.is_safe == true and not box.space._space:pairs():any(function(space)
        return may_be_sync(space) and not space[6].is_sync
    end)
end

-- Retries a change of the mode that lacked a quorum.
local function retry_change()
    if state.is_safe == (box.space._schema:get(RECORD) == nil) then pcall(apply) end
end

return {
    write_quorum = write_quorum,
    has_quorum = has_quorum,
    apply = apply,
    set_mode = set_mode,
    is_safe_applied = is_safe_applied,
    retry_change = retry_change,
}
