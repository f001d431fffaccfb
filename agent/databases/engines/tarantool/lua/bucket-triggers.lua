-- Tarantool 2.6 runs the commit and rollback triggers of a transaction from the synchronous queue outside of that
-- transaction. Reading its rows then fails, which crashes the process. vshard's triggers read the changed buckets, so
-- they get a copy. An asynchronous `_bucket` would not help: its transactions queue behind the synchronous ones.

local import = ...
local ffi = require('ffi')
local state = import('state')

local function repair()
    if state.vshard.repairs_triggers or not _TARANTOOL:match('^2%.%d%.') then return end
    state.vshard.repairs_triggers = true
    pcall(ffi.cdef, 'int64_t box_txn_id();')
    -- Transactions on `_bucket` do not yield, so only one is open at a time.
    local open = {}
    local function transaction()
        local id = ffi.C.box_txn_id()
        if open.id ~= id then open = {id = id, rows = {}, triggers = {}} end
        return open
    end

    local function with_copied_rows(trigger)
        if type(trigger) ~= 'function' or not debug.getinfo(trigger, 'S').source:find('vshard.storage') then
            return trigger
        end
        local own = transaction()
        own.triggers[trigger] = own.triggers[trigger] or function(own_rows)
            local rows = own.rows
            -- Tarantool never frees this function, so it must not keep the rows.
            own.rows = {}
            local function next_row(_, at)
                local row = rows[at + 1]
                if row ~= nil then return at + 1, row.old, row.new, box.space._bucket.id end
            end
            return trigger(ffi.C.box_txn_id() == own.id and own_rows or function() return next_row, nil, 0 end)
        end
        return own.triggers[trigger]
    end
    for _, name in ipairs({'on_commit', 'on_rollback'}) do
        local register = box[name]
        box[name] = function(new, old) return register(with_copied_rows(new), with_copied_rows(old)) end
    end

    local watched
    local function watch_buckets()
        if box.space._bucket == watched then return end
        watched = box.space._bucket
        if watched == nil then return end
        watched:on_replace(function(old, new) table.insert(transaction().rows, {old = old, new = new}) end)
    end
    watch_buckets()
    -- vshard records its version right after it has created `_bucket`.
    box.space._schema:on_replace(watch_buckets)
end

return {repair = repair}
