-- Keeps a database from filling its disk. See shared/databases/disk-pressure.ts.

local import = ...
local fiber = require('fiber')
local fio = require('fio')
local barrier = import('barrier')
local node = import('node')
local state = import('state')

-- Failovers and vshard must go on writing to these.
local EXEMPT = {[barrier.SPACE] = true, _bucket = true}

local function refuse_growth(_, new)
    if new == nil or box.session.type() == 'applier' then return end
    error('the disk is nearly full, so the database only deletes data; see `muster status`', 0)
end

-- Adds the trigger to the application's spaces, or removes it.
local function set_triggers(trigger, is_on)
    -- Space ids up to 511 are Tarantool's system spaces.
    for _, row in box.space._space:pairs(511, {iterator = 'GT'}) do
        local space, has_it = box.space[row[1]], false
        for _, one in ipairs(space and space:on_replace() or {}) do has_it = has_it or one == trigger end
        if space ~= nil and is_on and not has_it and not EXEMPT[space.name] then space:on_replace(trigger) end
        if has_it and not is_on then space:on_replace(nil, trigger) end
    end
end

-- Extends the limit to new spaces. Returns whether there is one.
local function maintain()
    if state.growth_trigger ~= nil then set_triggers(state.growth_trigger, true) end
    return state.growth_trigger ~= nil
end

local function set(params)
    local before = state.growth_trigger
    state.growth_trigger = params.only_deletes and (before or refuse_growth) or nil
    if not maintain() and before ~= nil then set_triggers(before, false) end
end

-- Returns the vector clock at which a log file begins, from its header.
local function start_of(path)
    local file = assert(io.open(path))
    local header = file:read(1024)
    file:close()
    local vclock = {}
    for id, lsn in header:match('\nVClock: (%b{})'):gmatch('(%d+): (%d+)') do vclock[tonumber(id)] = tonumber(lsn) end
    return node.position(vclock)
end

-- Tarantool keeps every log for a replica that is away, until a write fails for lack of space. This removes the same
-- files as it would then: those before its oldest snapshot. A replica that is connected keeps its own.
local function remove_old_logs()
    local logs = fio.glob(fio.pathjoin(box.cfg.wal_dir, '*.xlog'))
    table.sort(logs)
    for at = 2, #logs do
        if tonumber(fio.basename(logs[at], '.xlog')) > box.info.gc().checkpoints[1].signature then return end
        local start = start_of(logs[at])
        for _, replica in pairs(box.info.replication) do
            local down = replica.downstream or {}
            if down.status == 'follow' and not node.reaches(start, node.position(down.vclock or {})) then return end
        end
        fio.unlink(logs[at - 1])
    end
end

local function compact(bytes_max)
    local checkpoints = box.info.gc().checkpoints
    local newest = node.position(checkpoints[#checkpoints].vclock)
    local is_due = #checkpoints > 1 or not node.reaches(node.position(), newest)
    if is_due and box.info.memory().data <= bytes_max then
        -- `options.override` would hold up a failover until the snapshot is written.
        local count = box.cfg.checkpoint_count
        box.cfg({checkpoint_count = 1})
        pcall(box.snapshot)
        if box.cfg.checkpoint_count == 1 then box.cfg({checkpoint_count = count}) end
        -- The last log can go only once a write has begun the next.
        barrier.pass()
    end
    remove_old_logs()
end

local function reclaim(params)
    if state.is_reclaiming then return end
    state.is_reclaiming = true
    fiber.create(function()
        pcall(compact, params.bytes_max)
        state.is_reclaiming = nil
    end)
end

return {maintain = maintain, set = set, reclaim = reclaim}
