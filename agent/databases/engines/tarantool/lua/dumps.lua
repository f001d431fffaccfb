-- Takes snapshots. Each runs in a fiber of its own, while the agent repeats its call until it gets the result.

local import = ...
local fiber = require('fiber')
local fio = require('fio')
local encoding = import('encoding')
local node = import('node')
local state = import('state')

-- Takes a snapshot and returns its files, which Tarantool retains until they are released.
local function snapshot_files()
    pcall(box.backup.stop)
    box.snapshot()
    local files = encoding.list(box.backup.start())
    local checkpoints = box.info.gc().checkpoints
    return {
        folder = fio.cwd(),
        files = files,
        position = node.position(checkpoints[#checkpoints].vclock),
        version = _TARANTOOL,
        memory = tonumber(box.slab.info().arena_used),
    }
end

local function take()
    if state.dump == nil then
        state.dump = {}
        fiber.create(function(work)
            work.ok, work.result = pcall(snapshot_files)
            if work.is_released then pcall(box.backup.stop) end
        end, state.dump)
    end
    local work = state.dump
    if work.ok == nil then return end
    state.dump = nil
    if work.is_released then return end
    if not work.ok then return {refused = {reason = tostring(work.result)}} end
    return {dump = work.result}
end

local function release()
    if state.dump ~= nil then state.dump.is_released = true end
    pcall(box.backup.stop)
end

-- All data is already in the WAL, so a snapshot is needed only if the WAL is disabled.
local function flush()
    if not node.is_loaded() or box.cfg.wal_mode ~= 'none' then return {written = true} end
    if state.snapshot == nil then
        state.snapshot = {}
        fiber.create(function(snapshot) snapshot.ok, snapshot.err = pcall(box.snapshot) end, state.snapshot)
    end
    local snapshot = state.snapshot
    if snapshot.ok == nil then return {written = false} end
    state.snapshot = nil
    if not snapshot.ok then return {refused = {reason = tostring(snapshot.err)}} end
    return {written = true}
end

return {take = take, release = release, flush = flush}
