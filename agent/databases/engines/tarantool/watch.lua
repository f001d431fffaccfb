-- Lease watchdog. A Tarantool busy with one command cannot stop writes on lease expiry, and might acknowledge some
-- before it checks the time. A child process kills it in that case, unless the lease was renewed. They share the
-- expiry (ms since boot; 0 while read-only) and the term in memory.
--
-- Without arguments, this forks. That would keep a running Tarantool's sockets and data alive, so `spawn, SOURCE`
-- starts a new program instead, which runs this source with `watch, PID, DESCRIPTOR`.
local mode, argument, descriptor = ...
local ffi = require('ffi')
local tarantool = require('tarantool')

local CHECK_MS = 200
-- Kill delay after lease expiry: before the next primary starts, but well after an idle database has fenced itself. A
-- few extra checks allow for a stall of the whole host.
local LATE_MS, LATE_CHECKS, LATE_CHECK_MS = 200, 5, 10
local SIGKILL, SIGTERM, PARENT_DIES, NAME = 9, 15, 1, 15
local READ_WRITE, SHARED, SHARED_ANONYMOUS, PAGE_BYTES, CLOSE_ON_EXEC = 3, 1, 0x21, 4096, 1

for _, declaration in ipairs({
    'int fork(void);',
    'int memfd_create(const char *name, unsigned int flags);',
    'int ftruncate(int fd, long length);',
    'int getppid(void);',
    'int kill(int pid, int signal);',
    'int usleep(unsigned int us);',
    'int prctl(int option, unsigned long a, unsigned long b, unsigned long c, unsigned long d);',
    'void *signal(int number, void *handler);',
    'void *mmap(void *address, size_t length, int protection, int flags, int fd, long offset);',
}) do
    pcall(ffi.cdef, declaration)
end

local lease

local function map_lease(flags, fd)
    lease = ffi.cast('volatile double *', ffi.C.mmap(nil, PAGE_BYTES, READ_WRITE, flags, fd, 0))
    assert(ffi.cast('long', lease) ~= -1, 'cannot map shared memory')
end

local function uptime_ms()
    local file = io.open('/proc/uptime')
    local seconds = file:read('*n')
    file:close()
    return seconds * 1000
end

-- Returns the lease expiry, including any renewal in the lease file. See lease-file.ts.
local function last_end()
    local ends = lease[0]
    local file = ends > 0 and io.open('muster.lease')
    if not file then return ends end
    local term, later = file:read('*n', '*n')
    file:close()
    return term == lease[1] and later ~= nil and math.max(ends, later) or ends
end

local function watch(instance)
    ffi.C.signal(SIGTERM, nil)
    ffi.C.prctl(PARENT_DIES, SIGKILL, 0, 0, 0)
    ffi.C.prctl(NAME, ffi.cast('unsigned long', ffi.cast('const char *', 'muster_lease')), 0, 0, 0)
    local late = 0
    while ffi.C.getppid() == instance do
        local left = CHECK_MS
        if lease[0] > 0 and lease[0] + LATE_MS - uptime_ms() < CHECK_MS then
            left = last_end() + LATE_MS - uptime_ms()
        end
        late = left <= 0 and late + 1 or 0
        if late > LATE_CHECKS and lease[0] > 0 then
            io.stderr:write('killing Tarantool: it was busy when its primary lease expired, '
                .. 'and another replica may be promoted\n')
            ffi.C.kill(instance, SIGKILL)
        end
        ffi.C.usleep(math.max(LATE_CHECK_MS, math.min(left, CHECK_MS)) * 1000)
    end
    ffi.C.kill(tarantool.pid(), SIGKILL)
end

if mode == 'watch' then
    local file = assert(require('fio').open(('/proc/%d/fd/%d'):format(argument, descriptor), {'O_RDWR'}))
    map_lease(SHARED, file.fh)
    watch(argument)
end

local instance = tarantool.pid()
if mode == 'spawn' then
    local popen = require('popen')
    local fd = ffi.C.memfd_create('muster_lease', CLOSE_ON_EXEC)
    assert(ffi.C.ftruncate(fd, PAGE_BYTES) == 0, 'cannot create shared memory')
    map_lease(SHARED, fd)
    local code = ("loadstring(os.getenv('MUSTER_WATCHDOG'))('watch', %d, %d)"):format(instance, fd)
    local env = {MUSTER_WATCHDOG = argument, LD_LIBRARY_PATH = os.getenv('LD_LIBRARY_PATH')}
    return lease, assert(popen.new({'/proc/self/exe', '-e', code}, {env = env, stdin = popen.opts.DEVNULL}))
end

map_lease(SHARED_ANONYMOUS, -1)
if ffi.C.fork() == 0 then watch(instance) end
return lease
