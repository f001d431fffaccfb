-- Reports the buckets and vshard's own view: see `ShardingReport` in shared/model/sharding.ts.

local import = ...
local fiber = require('fiber')
local json = require('json')
local encoding = import('encoding')
local state = import('state')

local RANGES_MAX, SPACES_MAX, ALERTS_MAX, TEXT_BYTES_MAX = 1500, 500, 16, 512
-- A count of the buckets yields after so many. One that had to is repeated only after a pause for each batch.
local SCAN_BATCH, SCAN_PAUSE_S = 5000, 0.2

local COUNTED_AS = {
    active = 'active', pinned = 'active', readonly = 'sending', sending = 'sending', receiving = 'receiving',
    sent = 'garbage', garbage = 'garbage',
}

local function schema_hook()
    local hook = rawget(_G, 'muster_schema')
    return type(hook) == 'function' and hook or nil
end

local function scan_buckets()
    local counts, ranges, seen = {active = 0, pinned = 0, sending = 0, receiving = 0, garbage = 0}, encoding.list({}), 0
    for _, bucket in box.space._bucket:pairs() do
        local id, status = bucket:unpack(1, 2)
        local kind, range = COUNTED_AS[status] or 'sending', ranges[#ranges]
        counts[kind] = counts[kind] + 1
        if status == 'pinned' then counts.pinned = counts.pinned + 1 end
        if kind == 'active' and range ~= nil and range.last == id - 1 then
            range.last = id
        elseif kind == 'active' and #ranges <= RANGES_MAX then
            table.insert(ranges, {first = id, last = id})
        end
        seen = seen + 1
        if seen % SCAN_BATCH == 0 then fiber.sleep(0) end
    end
    return {counts = counts, ranges = #ranges <= RANGES_MAX and ranges or nil}
end

-- Returns the latest count of the buckets. A count of one batch is always current.
local function bucket_report()
    local scan, started_at = state.vshard.scan, fiber.clock()
    if box.space._bucket == nil then return nil end
    if started_at >= (scan.due_at or 0) then
        local pause_s = math.floor(box.space._bucket:len() / SCAN_BATCH) * SCAN_PAUSE_S
        scan.due_at = math.huge
        fiber.create(function()
            local ok, buckets = pcall(scan_buckets)
            scan.due_at = fiber.clock() + pause_s
            scan.buckets = ok and buckets or nil
            if not ok then return end
            local text = json.encode(buckets)
            if text ~= scan.text then scan.text, scan.changed_at = text, started_at end
            buckets.quietS = math.floor(started_at - scan.changed_at)
        end)
    end
    -- An outdated count must not claim that a shard is empty.
    local is_outdated = scan.due_at > started_at and scan.buckets ~= nil and scan.buckets.counts.active == 0
    return not is_outdated and scan.buckets or nil
end

local function storage_report(storage)
    local report, hook, task = {spaces = encoding.list({}), hasData = false}, schema_hook(), state.vshard.tasks.schema
    for _, space in pairs(storage.sharded_spaces()) do
        table.insert(report.spaces, space.name:sub(1, TEXT_BYTES_MAX))
        report.hasData = report.hasData or box.space[space.name]:len() > 0
    end
    table.sort(report.spaces)
    for at = #report.spaces, SPACES_MAX + 1, -1 do report.spaces[at] = nil end
    report.schema = hook and (task ~= nil and task.key == hook and task.is_done and 'done' or 'pending')
    return report
end

local function read()
    local report, vshard = {buckets = bucket_report(), alerts = encoding.list({})}, package.loaded.vshard
    local function add_alerts(info)
        for at = 1, math.min(#info.alerts, ALERTS_MAX - #report.alerts) do
            local code, text = unpack(info.alerts[at])
            table.insert(report.alerts, {code = code, text = text:sub(1, TEXT_BYTES_MAX)})
        end
    end
    -- vshard raises an error while its schema is incomplete.
    if state.vshard.storage_cfg ~= nil then
        pcall(function()
            add_alerts(vshard.storage.info())
            report.storage = storage_report(vshard.storage)
        end)
    end
    if state.vshard.applied['vshard.router'] ~= nil then
        pcall(function()
            local info = vshard.router.info()
            add_alerts(info)
            -- With more buckets than configured, vshard reports a placeholder and an alert.
            info.bucket.unknown = tonumber(info.bucket.unknown) or 0
            report.router = info.bucket
        end)
    end
    return (report.buckets or report.storage or report.router) and report
end

return {schema_hook = schema_hook, read = read}
