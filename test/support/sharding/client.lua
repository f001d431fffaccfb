-- A client of the application in docs/guides/SHARDING.md: `tarantool client.lua MODE URI [FIRST_ID]`.
-- `write` writes until the file `stop` exists, and lists the acknowledged ids in the file `acknowledged`.
-- `check` prints how many of those are intact, and how many are lost.
local ffi, fiber, fio = require('ffi'), require('fiber'), require('fio')
local mode, uri, first_id = ...

-- See KEEP_REMOTE_ERRORS in tarantool-fixture.ts.
local gc, pointer = ffi.gc, tostring(ffi.typeof('struct error *'))
ffi.gc = function(object, finalizer) return tostring(ffi.typeof(object)) == pointer and object or gc(object, finalizer) end

local router = require('net.box').connect(uri, {reconnect_after = 0.2, wait_connected = false})

local function call(name, ...)
    local ok, result, err = pcall(router.call, router, name, {...}, {timeout = 3})
    if not ok or err ~= nil then fiber.sleep(0.1) end
    return ok and err == nil, result
end

local function in_parallel(count, work)
    local done = fiber.channel(count)
    for _ = 1, count do fiber.create(function() work() done:put(true) end) end
    for _ = 1, count do done:get() end
end

if mode == 'write' then
    local file, last = io.open('acknowledged', 'a'), tonumber(first_id)
    file:setvbuf('line')
    in_parallel(8, function()
        while not fio.path.exists('stop') do
            last = last + 1
            local id = last
            if call('put', id, 'item ' .. id) then file:write(id .. '\n') end
            fiber.sleep(0.01)
        end
    end)
else
    local file, intact, lost, ends = io.open('acknowledged'), 0, 0, fiber.clock() + 120
    in_parallel(32, function()
        for id in file:lines() do
            local ok, item
            repeat ok, item = call('get', tonumber(id)) until ok or fiber.clock() > ends
            if ok and item ~= nil and item[3] == 'item ' .. id then intact = intact + 1 else lost = lost + 1 end
        end
    end)
    print(require('json').encode({intact = intact, lost = lost}))
end
os.exit(0)
