-- Whether this Tarantool has loaded its data, and how far that data reaches.

local import = ...
local encoding = import('encoding')
local state = import('state')

-- Timeout for a connection or request to another node.
local CONNECT_S = 1

local function is_bare()
    return type(box.cfg) == 'function'
end

local LOADED = {running = true, orphan = true, waiting_for_own_rows = true}

local function is_loaded()
    return not is_bare() and LOADED[box.info.status] == true
end

-- Returns a vector clock (default: this database's) without component 0, which counts local-only writes.
local function position(vclock)
    local result = encoding.map({})
    for id, lsn in pairs(vclock or box.info.vclock) do
        if id ~= 0 then result[tostring(id)] = tonumber(lsn) end
    end
    return result
end

-- Whether the vector clock `own` (default: this database's) has reached the vector clock `after`.
local function reaches(after, own)
    own = own or position()
    for id, lsn in pairs(after) do
        if (own[id] or 0) < lsn then return false end
    end
    return true
end

local function is_as_loaded()
    return state.loaded ~= nil and reaches(position(), state.loaded)
end

return {
    CONNECT_S = CONNECT_S,
    is_bare = is_bare,
    is_loaded = is_loaded,
    position = position,
    reaches = reaches,
    is_as_loaded = is_as_loaded,
}
