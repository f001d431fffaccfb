import { expect, test } from "vitest";

import { missingLines, type UnitRights, type UnitWishes } from "#agent/cli/unit-needs.ts";

const UNIT: UnitRights = {
  readWritePaths: [],
  stateFolders: ["/var/lib/muster"],
  capabilities: [],
  protectHome: true,
  credentials: [],
  killMode: "process",
};
const DEFAULTS: UnitWishes = {
  folders: ["/var/lib/muster"],
  ports: [9443, 9444],
  credentials: [],
  startsPrograms: false,
};
const BIND = ["AmbientCapabilities=CAP_NET_BIND_SERVICE", "CapabilityBoundingSet=CAP_NET_BIND_SERVICE"];

test.each<[string, Partial<UnitWishes>, Partial<UnitRights>, readonly string[]]>([
  ["the defaults", {}, {}, []],
  ["a folder elsewhere", { folders: ["/srv/muster"] }, {}, ["ReadWritePaths=/srv/muster"]],
  [
    "a folder whose name begins alike",
    { folders: ["/var/lib/muster2"] },
    {},
    ["ReadWritePaths=/var/lib/muster2"],
  ],
  ["a folder that is open", { folders: ["/srv/muster/db"] }, { readWritePaths: ["/srv/"] }, []],
  ["a folder in a home", { folders: ["/root"] }, {}, ["ReadWritePaths=/root", "ProtectHome=no"]],
  [
    "a folder in a folder",
    { folders: ["/srv/muster/persist", "/srv/muster", "/srv/muster"] },
    {},
    ["ReadWritePaths=/srv/muster"],
  ],
  ["a low port", { ports: [443] }, {}, BIND],
  ["a low port that is allowed", { ports: [443] }, { capabilities: ["cap_net_bind_service"] }, []],
  [
    "secrets by systemd",
    { credentials: ["api-key.pem", "users"] },
    { credentials: ["users"] },
    ["LoadCredential=api-key.pem:/PATH/OF/THE/FILE"],
  ],
  ["databases", { startsPrograms: true }, {}, []],
  [
    "databases that would end with the agent",
    { startsPrograms: true },
    { killMode: "control-group" },
    ["KillMode=process"],
  ],
])("lists the missing systemd unit lines for %s", (_what, wishes, rights, lines) => {
  expect(missingLines({ ...DEFAULTS, ...wishes }, { ...UNIT, ...rights })).toEqual(lines);
});
