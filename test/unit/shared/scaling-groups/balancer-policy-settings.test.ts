import { expect, test } from "vitest";

import { sessionPersistence, parseBalancingPolicy } from "#test/support/instances/load-balancing-policy.ts";

test.each([
  [
    sessionPersistence("APP_COOKIE", "a\n  bind :1"),
    "the 'cookie_name' must be 1 to 64 characters and contain only letters, digits and _ . -",
  ],
  [sessionPersistence("APP_COOKIE"), "the 'session_persistence' APP_COOKIE needs a 'cookie_name'"],
  [
    { health_monitor: { url_path: "/' x" } },
    "the 'url_path' must begin with / and contain no spaces or quotes",
  ],
  [
    { health_monitor: { expected_codes: "200 x" } },
    "the 'expected_codes' must be HTTP status codes such as 200, 200-204 or 200,202",
  ],
  [{ health_monitor: { delay: 0 } }, "the 'delay' for 'health_monitor' must be from 1 to 3600"],
  [{ vip: { protocol_port: 0 } }, "the 'protocol_port' for 'vip' must be from 1 to 65535"],
  [{ vip: { timeout_member_data: 0 } }, "the 'timeout_member_data' for 'vip' must be from 1 to 86400000"],
  [{ vip: { connection_limit: 0 } }, "the 'connection_limit' for 'vip' must be -1, or from 1 to 1000000"],
  [{ vip: { address: "www" } }, "the 'address' for 'vip' must be an IP address"],
  [{ pool: { protocol: "TCP" } }, "the 'protocol' must be HTTP for both 'pool' and 'vip', or for neither"],
])("rejects %o", (properties, sentence) => {
  expect(parseBalancingPolicy(properties)).toEqual({ fault: sentence, balancing: null });
});

test("a disabled policy yields no load balancing", () => {
  expect(parseBalancingPolicy({ vip: { admin_state_up: false } })).toEqual({ fault: null, balancing: null });
});
