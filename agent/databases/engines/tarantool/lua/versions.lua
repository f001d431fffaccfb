-- Differences between Tarantool versions.

-- Since 2.10 the synchronous queue accepts writes only if it has an owner. A schema of 2.10 or later implies that all
-- replicas support owners.
local function has_owned_queues()
    local version = box.space._schema:get('version')
    return version ~= nil and (version[2] > 2 or version[2] == 2 and version[3] >= 10)
end

-- Before 2.6.2, writes left in the synchronous queue at exit stay there until another node takes it over, and the
-- process crashes if they reach a quorum.
local HAS_STUCK_QUEUES = box.ctl.promote == nil and box.ctl.clear_synchro_queue ~= nil

-- Debian's version, whose defects muster works around through its internals.
local IS_2_6_0 = _TARANTOOL:match('^2%.6%.0') ~= nil

return {
    has_owned_queues = has_owned_queues,
    HAS_STUCK_QUEUES = HAS_STUCK_QUEUES,
    IS_2_6_0 = IS_2_6_0,
}
