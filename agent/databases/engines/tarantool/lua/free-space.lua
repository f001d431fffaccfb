-- Detects whether memory or the WAL disk is too full for writes.

local import = ...
local fio = require('fio')
local barrier = import('barrier')
local state = import('state')

-- Payloads that test for free space: one that nearly any tuple reaches, one larger than most. Never committed.
local SMALL = ('x'):rep(100)
local LARGE = ('x'):rep(60 * 1024)

local function has_memory_for(sample)
    local space = box.space[barrier.SPACE]
    if space == nil then return true end
    box.begin()
    -- `replace` would return the tuple, which then takes memory until Lua collects garbage.
    local ok, err = pcall(space.upsert, space, {2, sample}, {})
    box.rollback()
    return ok or err.type ~= 'OutOfMemory'
end

-- Counts write requests and committed changes.
local function count_writes()
    local requests = 0
    for _, name in ipairs({'INSERT', 'REPLACE', 'UPDATE', 'UPSERT', 'DELETE'}) do
        requests = requests + box.stat()[name].total
    end
    return {requests = requests, changes = tonumber(box.info.signature)}
end

-- Tests for free space by writing a temporary file in the WAL directory.
local function has_disk_for(sample)
    local path = fio.pathjoin(box.cfg.wal_dir, '.muster-room')
    local file = fio.open(path, {'O_CREAT', 'O_TRUNC', 'O_WRONLY'}, tonumber('600', 8))
    local ok = file ~= nil and file:write(sample)
    if file ~= nil then file:close() end
    fio.unlink(path)
    return ok
end

-- Returns 'memory', 'disk' or nil. The large probes run only while all writes fail, since the remaining space may be
-- too small for any of them.
local function what_is_full()
    local before, now = state.writes, count_writes()
    local all_failed = before ~= nil and now.requests > before.requests and now.changes == before.changes
    local is_suspect = all_failed or state.full ~= nil
    state.full = not has_memory_for(is_suspect and LARGE or SMALL) and 'memory'
        or is_suspect and not has_disk_for(LARGE) and 'disk'
        or nil
    state.writes = count_writes()
    return state.full
end

return {what_is_full = what_is_full}
