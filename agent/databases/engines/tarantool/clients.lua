-- Manages application connections. Most clients stay on a node until disconnected, even if it is read-only.

pcall(ffi.cdef, 'int shutdown(int fd, int how);')
local BOTH_WAYS = 2

-- Tracks the user of each session, because Tarantool cannot list sessions.
local function watch_clients()
    if kept.clients ~= nil then return end
    kept.clients = {}
    box.session.on_auth(function(name, is_success)
        -- Skip console sessions, such as the one that runs this code.
        if is_success and box.session.type() == 'binary' then kept.clients[box.session.id()] = name end
    end)
    box.session.on_disconnect(function() kept.clients[box.session.id()] = nil end)
end

-- Disconnects clients, so that they look up the new primary. Replicas stay connected.
local function end_clients()
    local replicates = {}
    for _, login in ipairs(logins()) do
        if login.purpose == 'repl_user' then replicates[login.name] = true end
    end
    for id, name in pairs(kept.clients or {}) do
        if not replicates[name] and box.session.exists(id) then ffi.C.shutdown(box.session.fd(id), BOTH_WAYS) end
    end
end

-- Primary discovery function for tarantool-python's MeshConnection and tarantool-java's cluster client.
rawset(_G, 'muster_masters', function() return kept.master ~= nil and {kept.master} or {} end)

-- Primary discovery function for cartridge-java, in Cartridge's response format.
rawset(_G, 'muster_endpoints', function()
    local endpoints = setmetatable({}, AS_MAP)
    if kept.master ~= nil then
        local uuid = kept.master_uuid or kept.master
        endpoints[uuid] = {uuid = uuid, uri = kept.master, status = 'healthy'}
    end
    return endpoints
end)

