-- The parts of vshard that muster calls, for machines without it. The same tests also run against the real one.
local bucket_count
return {
    storage = require('vshard.storage'),
    router = {
        cfg = function(cfg) bucket_count = cfg.bucket_count end,
        info = function()
            local bucket = {available_rw = 0, available_ro = 0, unreachable = 0, unknown = bucket_count}
            return {bucket = bucket, alerts = {{'UNKNOWN_BUCKETS', bucket_count .. ' buckets are not discovered'}}}
        end,
    },
}
