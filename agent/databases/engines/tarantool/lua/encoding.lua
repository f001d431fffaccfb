-- Marks tables as arrays or maps, which JSON and MessagePack cannot infer for an empty one.

local AS_LIST, AS_MAP = {__serialize = 'seq'}, {__serialize = 'map'}

local function list(values)
    return setmetatable(values, AS_LIST)
end

local function map(values)
    return setmetatable(values, AS_MAP)
end

return {list = list, map = map}
