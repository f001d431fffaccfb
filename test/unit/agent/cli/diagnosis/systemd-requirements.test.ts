import { expect, test } from "vitest";

import {
  missingDropInLines,
  type UnitPermissions,
  type UnitRequirements,
} from "#agent/cli/diagnosis/systemd-requirements.ts";

const UNIT: UnitPermissions = {
  readWritePaths: [],
  stateDirectories: ["/var/lib/muster"],
  capabilities: [],
  protectHome: true,
  credentials: [],
  killMode: "process",
};
const DEFAULTS: UnitRequirements = {
  directories: ["/var/lib/muster"],
  ports: [9443, 9444],
  credentials: [],
  startsPrograms: false,
};
const BIND = ["AmbientCapabilities=CAP_NET_BIND_SERVICE", "CapabilityBoundingSet=CAP_NET_BIND_SERVICE"];

test.each<[string, Partial<UnitRequirements>, Partial<UnitPermissions>, readonly string[]]>([
  ["the defaults", {}, {}, []],
  ["a custom directory", { directories: ["/srv/muster"] }, {}, ["ReadWritePaths=/srv/muster"]],
  [
    "a directory sharing a prefix",
    { directories: ["/var/lib/muster2"] },
    {},
    ["ReadWritePaths=/var/lib/muster2"],
  ],
  ["a writable directory", { directories: ["/srv/muster/db"] }, { readWritePaths: ["/srv/"] }, []],
  ["a home directory", { directories: ["/root"] }, {}, ["ReadWritePaths=/root", "ProtectHome=no"]],
  [
    "nested directories",
    { directories: ["/srv/muster/persist", "/srv/muster", "/srv/muster"] },
    {},
    ["ReadWritePaths=/srv/muster"],
  ],
  ["a low port", { ports: [443] }, {}, BIND],
  ["a low port that is allowed", { ports: [443] }, { capabilities: ["cap_net_bind_service"] }, []],
  [
    "systemd credentials",
    { credentials: ["api-key.pem", "users"] },
    { credentials: ["users"] },
    ["LoadCredential=api-key.pem:/PATH/OF/THE/FILE"],
  ],
  ["databases", { startsPrograms: true }, {}, []],
  [
    "databases killed with the agent",
    { startsPrograms: true },
    { killMode: "control-group" },
    ["KillMode=process"],
  ],
])("lists the missing systemd unit lines for %s", (_what, requirements, permissions, lines) => {
  expect(missingDropInLines({ ...DEFAULTS, ...requirements }, { ...UNIT, ...permissions })).toEqual(lines);
});
