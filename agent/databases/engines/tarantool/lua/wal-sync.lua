-- By default Tarantool leaves flushing the WAL to the kernel, so a power loss could lose 30 s of writes. This code
-- syncs the WAL every second, using Tarantool's file I/O threads.

local import = ...
local ffi = require('ffi')
local fiber = require('fiber')
local fio = require('fio')
local log = require('log')
local node = import('node')
local state = import('state')

local SYNC_EVERY_S = 1

local function is_left_to_kernel()
    if node.is_bare() or box.cfg.wal_mode ~= 'write' then return false end
    for _, name in ipairs(state.options) do
        if name == 'wal_mode' then return false end
    end
    return true
end

-- In `safe` mode an acknowledged write must be on disk, because all hosts may lose power at once. `wal_mode` can be set
-- only at startup, so use the file system's sync attribute (`chattr +S`), which applies immediately. New files inherit
-- it from their directory, where the agent sets it for an isolated database.
local FLAGS = {get = 0x80086601, set = 0x40086602, sync = 8}
pcall(ffi.cdef, 'int ioctl(int fd, unsigned long request, ...);')

-- Sets or clears a file's synchronous-write attribute (`chattr +S`). Returns false if that is not possible.
local function write_through(path, should_sync)
    local file = fio.open(path, {'O_RDONLY'})
    if file == nil then return false end
    local flags = ffi.new('long[1]')
    local function has_flag()
        return ffi.C.ioctl(file.fh, FLAGS.get, flags) == 0 and bit.band(tonumber(flags[0]), FLAGS.sync) ~= 0
    end
    if has_flag() ~= should_sync then
        flags[0] = bit.bxor(tonumber(flags[0]), FLAGS.sync)
        ffi.C.ioctl(file.fh, FLAGS.set, flags)
    end
    local is_applied = has_flag() == should_sync
    file:close()
    return is_applied
end

-- Returns the `wal_mode` with which a `safe` database starts. It is nil if the attribute works, because a database can
-- then become `fast` without a restart.
local function safe_wal_mode()
    return not write_through('.', true) and 'fsync' or nil
end

local function newest_files()
    local files = fio.glob(fio.pathjoin(box.cfg.wal_dir, '*.xlog'))
    table.sort(files)
    return {unpack(files, math.max(1, #files - 1))}
end

local function update_attributes()
    -- The WAL files' sync attribute (`chattr +S`) may still be set from an earlier Tarantool process.
    if state.is_safe == nil or state.writes_through == false and not state.is_safe then return end
    local should_sync = state.is_safe and is_left_to_kernel()
    local is_applied = write_through(box.cfg.wal_dir, should_sync)
    for _, path in ipairs(newest_files()) do is_applied = write_through(path, should_sync) and is_applied end
    state.writes_through = should_sync and is_applied
end

local function writes_through()
    return box.cfg.wal_mode == 'fsync' or state.writes_through == true
end

local function sync_file(path)
    local file, err = fio.open(path, {'O_RDONLY'})
    if file == nil then return false, err end
    local ok, failure = file:fsync()
    file:close()
    return ok, failure
end

-- Syncs the last two WAL files, in case of a rotation, and the directory if a file is new. `synced` holds each file's
-- size at its last sync.
local function sync_files(synced)
    for _, path in ipairs(newest_files()) do
        local stat = fio.stat(path)
        if stat ~= nil and stat.size ~= synced[path] then
            local is_new = synced[path] == nil
            local ok, err = sync_file(path)
            if ok and is_new then ok, err = sync_file(box.cfg.wal_dir) end
            if not ok then return err end
            synced[path] = stat.size
        end
    end
end

local function start()
    if state.syncs_journal then return end
    state.syncs_journal = true
    fiber.create(function()
        fiber.name('muster_journal')
        local synced = {}
        while true do
            fiber.sleep(SYNC_EVERY_S)
            pcall(update_attributes)
            local _, err = pcall(function() return is_left_to_kernel() and sync_files(synced) or nil end)
            if err ~= nil and tostring(err) ~= state.journal_error then
                log.error('cannot sync the write-ahead log to disk: %s', err)
            end
            state.journal_error = err ~= nil and tostring(err) or nil
        end
    end)
end

return {
    safe_wal_mode = safe_wal_mode,
    update_attributes = update_attributes,
    writes_through = writes_through,
    sync_files = sync_files,
    start = start,
}
