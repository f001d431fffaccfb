-- Startup script, run in the database's directory. It serves no clients until the local agent configures it.
-- The admin socket gives full control, so only the owner and group may open it. If Tarantool runs as its own user, the
-- agent still owns the directory and needs the socket and data; other users cannot enter the directory.
local fio = require('fio')
local is_shared = fio.stat('.').uid ~= fio.stat('/proc/self').uid
fio.umask(tonumber(is_shared and '000' or '007', 8))
-- watch.lua kills the process if it is busy when its lease expires. With a copy of this script, the agent starts it.
local path, is_here = arg[0]:gsub('init%.lua$', 'watch.lua')
local is_watched, lease = pcall(dofile, is_here == 1 and path or 'muster.no.watch')
if is_watched then rawset(_G, 'muster_lease', lease) end
require('console').listen('unix/:./admin.sock')
require('fiber').sleep(math.huge)
