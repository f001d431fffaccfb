-- A local space, whose writes show when all earlier ones have reached the WAL.

local SPACE = '_muster_barrier'

-- Creates the space used to await WAL writes in advance: a primary stepping down must not change the schema.
local function create()
    if box.info.ro or box.space[SPACE] ~= nil then return end
    -- In Tarantool 3.0, creating the barrier space fails until the schema is upgraded.
    pcall(function() box.schema.space.create(SPACE, {is_local = true}):create_index('primary') end)
end

-- Waits for pending WAL writes, which may be missing from the vclock even if acknowledged. A write to a local space is
-- allowed when read-only, and succeeds or fails after all earlier ones. Reusing a tuple's place needs no extra memory.
local function pass()
    local space = box.space[SPACE]
    if space == nil then return true end
    -- Since 2.10 the barrier would wait behind writes that only a promotion can confirm: another node's, or those from
    -- before a restart. This node acknowledges nothing until then, and the promotion itself waits for the WAL.
    if box.info.ro_reason == 'synchro' and box.info.synchro.queue.len > 0 then return true end
    if space:get(1) ~= nil then return pcall(space.delete, space, 1) end
    return pcall(space.replace, space, {1})
end

return {SPACE = SPACE, create = create, pass = pass}
