-- Manages the Tarantool users that muster creates.

local import = ...
local encoding = import('encoding')

-- The login list is stored in `_schema`, which always exists and is replicated along with the users.
local RECORD = 'muster_logins'

local GRANTS = {
    user = {
        {'read,write,execute', 'universe'},
        {'create,alter,drop', 'space'},
        {'create,alter,drop', 'sequence'},
        {'create,drop', 'function'},
    },
    read_user = {{'read,execute', 'universe'}},
    -- vshard's functions run with their owner's privileges.
    vshard_user = {{'execute', 'universe'}},
    repl_user = {{'replication'}},
}

local function read()
    local record = box.space._schema:get(RECORD)
    local result = encoding.list({})
    for _, login in ipairs(record and record[2] or {}) do
        local user = box.space._user.index.name:get(login.name)
        table.insert(result, {
            name = login.name,
            purpose = login.purpose,
            hash = user and user.auth['chap-sha1'] or '',
        })
    end
    return result
end

local function each_grant(change, name, purpose)
    for _, grant in ipairs(GRANTS[purpose]) do
        change(name, grant[1], grant[2], nil, {if_exists = true, if_not_exists = true})
    end
end

-- Users are disabled but never dropped, because dropping a user also drops its spaces.
local function write(desired)
    local stays, has = {}, {}
    for _, login in ipairs(desired) do
        stays[login.name] = true
        has[login.purpose .. ':' .. login.name] = true
    end
    for _, login in ipairs(read()) do
        if login.hash ~= '' and not has[login.purpose .. ':' .. login.name] then
            each_grant(box.schema.user.revoke, login.name, login.purpose)
            if not stays[login.name] then box.schema.user.disable(login.name) end
        end
    end
    local record = encoding.list({})
    for _, login in ipairs(desired) do
        box.schema.user.create(login.name, {if_not_exists = true})
        local user = box.space._user.index.name:get(login.name)
        box.space._user:update(user.id, {{'=', 'auth', {['chap-sha1'] = login.hash}}})
        box.schema.user.enable(login.name)
        each_grant(box.schema.user.grant, login.name, login.purpose)
        table.insert(record, {name = login.name, purpose = login.purpose})
    end
    box.space._schema:replace({RECORD, record})
end

return {read = read, write = write}
