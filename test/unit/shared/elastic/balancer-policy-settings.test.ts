import { describe, expect, test } from "vitest";

import { slotUpdateCommands, parseServerSlots } from "#shared/elastic/haproxy-config.ts";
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

describe("assigning HAProxy server slots", () => {
  const serversState = [
    "1",
    "# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_port",
    "3 nodes 1 n1 10.0.0.1 2 4 15001",
    "3 nodes 2 n2 10.0.0.2 2 4 15002",
    "3 nodes 3 n3 127.0.0.1 0 5 1",
    "",
  ].join("\n");
  const [one, two] = [
    { address: "10.0.0.1", port: 15_001 },
    { address: "10.0.0.2", port: 15_002 },
  ];

  test("issues no commands when the slots already match", () => {
    expect(slotUpdateCommands(parseServerSlots(serversState), [two, one])).toEqual([]);
  });

  test("enables the new backend before disabling the old one", () => {
    expect(slotUpdateCommands(parseServerSlots(serversState), [two, { ...one, port: 15_003 }])).toEqual([
      "set server nodes/n3 addr 10.0.0.1 port 15003",
      "set server nodes/n3 state ready",
      "set server nodes/n1 state maint",
    ]);
  });
});
