-- Decodes every record of the given snapshots. Damaged blocks are skipped, so the caller verifies the checksums first.
local records = 0
for _, path in ipairs(arg) do
    for _ in require('xlog').pairs(path) do records = records + 1 end
end
print('records ' .. tostring(records))
os.exit(0)
