-- Starts Tarantool's storage. count-records.lua runs this file directly, so it cannot import others.

local ffi = require('ffi')

-- Makes the first `box.cfg` call. A Tarantool built without telemetry rejects the option that disables it.
local function start_box(cfg)
    local ok, err = pcall(box.cfg, cfg)
    if ok then return end
    if not tostring(err):find("'feedback_enabled': unexpected option", 1, true) then error(err, 0) end
    cfg.feedback_enabled = nil
    box.cfg(cfg)
end

-- Tarantool 2.6.0 waits for replicas while loading synchronous spaces from a snapshot, and then exits. So `is_sync` is
-- cleared during the load. There is no API for that; the structs below match that version.
local function load_data(cfg)
    if not _TARANTOOL:match('^2%.6%.0') then return start_box(cfg) end
    pcall(ffi.cdef, [[
        struct muster_space_def {
            uint32_t id, uid, exact_field_count;
            char engine_name[17];
            void *dict, *fields;
            uint32_t field_count, view_ref_count;
            uint32_t group_id;
            bool is_temporary, is_ephemeral, is_view, is_sync;
        };
        struct muster_space {
            void *vtab;
            uint16_t access[32][2];
            void *engine, *before_replace[2], *on_replace[2], *sql_triggers;
            uint32_t index_count, index_id_max;
            struct muster_space_def *def;
        };
    ]])
    -- By space id: spaces whose `is_sync` is yet to be cleared, those cleared, and the triggers that restore it.
    local sync, waiting, triggers = {}, {}, {}
    -- The vclock signature stays constant until WAL replay starts.
    local began
    local function is_in_snapshot()
        began = began or box.info.signature
        return box.info.signature == began
    end
    local function set_sync(id, is_sync)
        ffi.cast('struct muster_space *', ffi.C.space_by_id(id)).def.is_sync = is_sync
    end
    local function finish()
        for id in pairs(waiting) do set_sync(id, true) end
        waiting = {}
    end
    local function before_record(_, record)
        if not is_in_snapshot() then finish() end
        return record
    end
    -- A space exists only after its record is applied, so its flag is cleared at the next record. Index records follow
    -- space records.
    local function clear_sync_flags()
        for id in pairs(sync) do
            set_sync(id, false)
            waiting[id] = true
        end
        sync = {}
    end

    local function before_space(_, space)
        if not is_in_snapshot() then return space end
        clear_sync_flags()
        if space[6].is_sync then sync[space[1]] = true end
        return space
    end
    local function before_index(_, index)
        if not is_in_snapshot() then return index end
        clear_sync_flags()
        local id = index[1]
        if waiting[id] and triggers[id] == nil then triggers[id] = box.space[id]:before_replace(before_record) end
        return index
    end

    box.ctl.on_schema_init(function()
        box.space._space:before_replace(before_space)
        box.space._index:before_replace(before_index)
    end)
    start_box(cfg)
    finish()
    box.space._space:before_replace(nil, before_space)
    box.space._index:before_replace(nil, before_index)
    for id in pairs(triggers) do box.space[id]:before_replace(nil, before_record) end
end

return {start_box = start_box, load_data = load_data}
