-- Verifies a backup: loads a copy of the data read-only in a scratch directory and prints the record count.
local data_loading = dofile((arg[0]:gsub('[^/]*$', 'data-loading.lua', 1)))

data_loading.load_data({
    read_only = true,
    wal_mode = 'none',
    memtx_memory = tonumber(arg[1]),
    checkpoint_interval = 0,
    replication_connect_quorum = 0,
    feedback_enabled = false,
    log_level = 2,
})
local records = 0
for _, space in box.space._space:pairs(511, {iterator = 'GT'}) do
    local own = box.space[space[1]]
    if own.index[0] ~= nil then records = records + own:len() end
end
print('records ' .. tostring(records))
os.exit(0)
