// Holds a pool's requests and connections while its workload is between two instances.
//
// Each pool has a backup server, which the agent opens for that time. It leads back into HAProxy, to a frontend that
// waits until the agent closes it, and then passes the request to the pool again. As a server, it also takes the retries
// of requests that a stopping instance has refused, and it leads from an old worker to the current one. HAProxy has no
// rule that waits for a condition, so the wait is in Lua. A build without Lua holds nothing.

/** How long a request or a connection is held. */
export const HOLD_MS = 60_000;
/** How many are held in one pool. Each counts as two of HAProxy's connections. */
export const HELD_MAX = 1000;
const POLL_MS = 200;

export const HOLD_SLOT = "hold";
export const HOLD_SCRIPT_FILE = "hold.lua";
/** The PROXY protocol's unique ID carries a request's pool to the waiting frontend. */
export const HOLD_DEFAULTS = ["unique-id-format %b"];
/** The wait. It is a filter, because an action cannot wait once a TCP client has filled the buffer or closed its side. */
export const HOLD_SCRIPT = `local Hold = { id = "hold", flags = filter.FLT_CFG_FL_HTX }
Hold.__index = Hold
-- The statistics of each pool's slot. They are slow to read, so waiting requests share them.
local slots = {}

function Hold:new() return setmetatable({}, Hold) end

function Hold:start_analyze(txn, channel)
  if channel:is_resp() then return filter.CONTINUE end
  local time = core.now()
  local pool, now = txn.f:fc_pp_unique_id(), time.sec * 1000 + time.usec // 1000
  if not self.deadline or now - slots[pool].read_at >= ${POLL_MS / 2} then
    slots[pool] = core.backends[pool].servers.${HOLD_SLOT}:get_stats()
    slots[pool].read_at = now
  end
  local slot = slots[pool]
  self.deadline = self.deadline or (slot.scur > ${HELD_MAX} and now or now + ${HOLD_MS})
  -- A worker that stops cannot learn new backends, so it passes the request on to its successor.
  if slot.status == "MAINT" or txn.sf:stopping() == "1" then
    txn:set_var("txn.released", true)
  elseif now < self.deadline then
    filter.wake_time(${POLL_MS})
    return filter.WAIT
  end
  return filter.CONTINUE
end

core.register_filter("hold", Hold, function(own) return own end)
`;

/** Lua has filters from 2.5 on. */
export const ifHolding = (lines: readonly string[]): readonly string[] => [
  ".if feature(LUA)",
  ".if version_atleast(2.5)",
  ...lines,
  ".endif",
  ".endif",
];

const REFUSALS = { http: "http-request deny deny_status 503", tcp: "tcp-request content reject" };

/** Returns the sections in which requests wait. The frontend that a request came through enforces its client's timeouts. */
export function holdFrontends(clientMs: number): readonly (readonly [string, readonly string[]])[] {
  return Object.entries(REFUSALS).map(([mode, refusal]) => [
    `frontend to-hold-${mode}`,
    [
      `mode ${mode}`,
      `bind unix@hold-${mode} accept-proxy`,
      `timeout client ${clientMs}ms`,
      ...ifHolding(["filter lua.hold", `${refusal} unless { var(txn.released) -m found }`]),
      "use_backend %[fc_pp_unique_id]",
    ],
  ]);
}

export function holdServer({ isHttp, isOpen }: { isHttp: boolean; isOpen: boolean }): readonly string[] {
  const options = `backup no-check max-reuse 0 send-proxy-v2 proxy-v2-options unique-id${isOpen ? "" : " disabled"}`;
  return ifHolding([`server ${HOLD_SLOT} unix@hold-${isHttp ? "http" : "tcp"} ${options}`]);
}

/** Returns the rule that keeps the wait from counting against the time that an HTTP backend has to respond. */
export function holdTimeoutRule(serverMs: number): readonly string[] {
  return ifHolding([`http-request set-timeout server ${serverMs}ms if { srv_is_up(${HOLD_SLOT}) }`]);
}
