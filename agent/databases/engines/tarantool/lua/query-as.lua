-- A program for the admin console. It logs in to this Tarantool's own port as a client, and lists the spaces.

local json = require('json')
local _, text = ...
local request = json.decode(text)

local connection
local is_ok, problem = pcall(function()
    local options = {user = request.name, password = request.password, connect_timeout = request.timeout_s}
    connection = require('net.box').connect(request.address, options)
    if not connection:is_connected() then error(tostring(connection.error), 0) end
    connection.space._vspace:select({}, {limit = 1, timeout = request.timeout_s})
end)
if connection ~= nil then connection:close() end
return require('digest').base64_encode(json.encode(is_ok or tostring(problem)), {nowrap = true})
