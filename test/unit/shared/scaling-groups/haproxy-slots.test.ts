import { describe, expect, test } from "vitest";

import type { Routes } from "#shared/scaling-groups/address-balancers.ts";
import type { Pool } from "#shared/scaling-groups/haproxy/config.ts";
import { parseReloads, parseServerSlots, parseWorkerPids } from "#shared/scaling-groups/haproxy/replies.ts";
import { isOutgrown, serversOf, slotUpdateCommands } from "#shared/scaling-groups/haproxy/slots.ts";

describe("a pool's server slots", () => {
  const slots = parseServerSlots(
    [
      "1",
      "# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_port",
      "3 web 1 n1 10.0.0.1 2 4 15001",
      "3 web 2 n2 10.0.0.2 2 4 15002",
      "3 web 3 n3 127.0.0.1 0 5 1",
      "3 web 4 n4 127.0.0.1 0 5 1",
      "",
    ].join("\n"),
  );
  const [one, two] = [
    { address: "10.0.0.1", port: 15_001 },
    { address: "10.0.0.2", port: 15_002 },
  ];
  const three = { ...one, port: 15_003 };
  const pool = (routes: Routes, size = 0) => ({ name: "web", size, routes }) as Pool;

  test("need no commands when they already match", () => {
    expect(slotUpdateCommands(pool({ backends: [two, one] }), slots)).toEqual([]);
    expect(slotUpdateCommands(pool({ backends: [two], unheard: one.address }), slots)).toEqual([]);
  });

  test("open the new backend before they close the old one, and leave a busy slot alone", () => {
    expect(slotUpdateCommands(pool({ backends: [two, three] }), slots, new Set(["web/n3"]))).toEqual([
      "set server web/n4 addr 10.0.0.1 port 15003",
      "set server web/n4 state ready",
      "set server web/n1 state maint",
    ]);
  });

  describe("while an instance is awaited", () => {
    const withHold = (isOpen: boolean, own = slots) => [
      ...own,
      { pool: "web", name: "hold", address: "-", port: 0, isOpen, isUp: isOpen, state: [] },
    ];
    const closed = slots.slice(2);

    test("begin to hold before the last backend closes, and end after the next has opened", () => {
      expect(slotUpdateCommands(pool({ backends: [], isAwaited: true }), withHold(false))).toEqual([
        "set server web/hold state ready",
        "set server web/n1 state maint",
        "set server web/n2 state maint",
      ]);
      expect(slotUpdateCommands(pool({ backends: [three] }), withHold(true, closed))).toEqual([
        "set server web/n3 addr 10.0.0.1 port 15003",
        "set server web/n3 state ready",
        "set server web/hold state maint",
      ]);
    });

    test("keep the backends that may be ready, and take no other", () => {
      const awaited = pool({ backends: [one, two, three], isAwaited: true });
      expect(slotUpdateCommands(awaited, withHold(true))).toEqual([]);
      const servers = serversOf([awaited], new Map([["web", withHold(true)]]));
      expect(servers.get("web")?.filter(Boolean)).toEqual([one, two]);
    });
  });

  test("keep their backends in a new worker", () => {
    const servers = serversOf([pool({ backends: [two, three] })], new Map([["web", slots]]));
    expect(servers.get("web")?.slice(0, 3)).toEqual([three, two, null]);
  });

  test.each([0, 1, 3, 30, 1000])("suffice for a release of %i instances", (size) => {
    const { length } = serversOf([pool({ backends: [] }, size)], new Map()).get("web") ?? [];
    const running = Array.from({ length }, () => slots[0] ?? expect.unreachable());
    const surging = Array.from({ length: size + Math.ceil(size / 4) }, () => one);
    expect(isOutgrown(pool({ backends: surging }, size), running)).toBe(false);
    expect(isOutgrown(pool({ backends: [] }, 2 * size + 4), running)).toBe(true);
  });
});

test.each([
  [
    "2.4",
    `#<PID>          <type>          <relative PID>  <reloads>       <uptime>        <version>
1162            master          0               5               0d00h02m07s     2.4.24
# workers
1271            worker          1               0               0d00h00m00s     2.4.24
# old workers
1201            worker          [was: 1]        3               0d00h00m43s     2.4.24
1233            worker          [was: 1]        1               0d00h00m43s     2.4.24`,
  ],
  [
    "2.6",
    `#<PID>          <type>          <reloads>       <uptime>        <version>
1162            master          5 [failed: 0]   0d00h02m07s     2.6.12-1+deb12u4
# workers
1271            worker          0               0d00h00m02s     2.6.12-1+deb12u4
# old workers
1233            worker          1               0d00h00m02s     2.6.12-1+deb12u4
1201            worker          3               0d00h00m02s     2.6.12-1+deb12u4
# programs`,
  ],
])("reads the processes of HAProxy %s", (_version, output) => {
  expect([parseReloads(output), parseWorkerPids(output)]).toEqual([5, ["1271", "1233", "1201"]]);
});
