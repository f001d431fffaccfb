-- Manages application connections. Most clients stay on a node until disconnected, even if it is read-only.

local import = ...
local ffi = require('ffi')
local encoding = import('encoding')
local logins = import('logins')
local state = import('state')

pcall(ffi.cdef, 'int shutdown(int fd, int how);')
local BOTH_WAYS = 2

-- Tracks the user of each session, because Tarantool cannot list sessions.
local function track()
    if state.clients ~= nil then return end
    state.clients = {}
    box.session.on_auth(function(name, is_success)
        -- Skip console sessions, such as the one that runs this code.
        if is_success and box.session.type() == 'binary' then state.clients[box.session.id()] = name end
    end)
    box.session.on_disconnect(function() state.clients[box.session.id()] = nil end)
end

-- Disconnects clients, so that they look up the new primary. Replicas stay connected.
local function disconnect()
    local replicates = {}
    for _, login in ipairs(logins.read()) do
        if login.purpose == 'repl_user' then replicates[login.name] = true end
    end
    for id, name in pairs(state.clients or {}) do
        if not replicates[name] and box.session.exists(id) then ffi.C.shutdown(box.session.fd(id), BOTH_WAYS) end
    end
end

local function define_discovery_functions()
    -- Primary discovery function for tarantool-python's MeshConnection and tarantool-java's cluster client.
    rawset(_G, 'muster_masters', function() return state.master ~= nil and {state.master} or {} end)

    -- Primary discovery function for cartridge-java, in Cartridge's response format.
    rawset(_G, 'muster_endpoints', function()
        local endpoints = encoding.map({})
        if state.master ~= nil then
            local uuid = state.master_uuid or state.master
            endpoints[uuid] = {uuid = uuid, uri = state.master, status = 'healthy'}
        end
        return endpoints
    end)
end

return {
    track = track,
    disconnect = disconnect,
    define_discovery_functions = define_discovery_functions,
}
