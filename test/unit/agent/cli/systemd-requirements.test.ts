import { expect, test } from "vitest";

import {
  missingDropInLines,
  type UnitPermissions,
  type UnitRequirements,
} from "#agent/cli/systemd-requirements.ts";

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
  ["a folder elsewhere", { directories: ["/srv/muster"] }, {}, ["ReadWritePaths=/srv/muster"]],
  [
    "a folder whose name begins alike",
    { directories: ["/var/lib/muster2"] },
    {},
    ["ReadWritePaths=/var/lib/muster2"],
  ],
  ["a folder that is open", { directories: ["/srv/muster/db"] }, { readWritePaths: ["/srv/"] }, []],
  ["a folder in a home", { directories: ["/root"] }, {}, ["ReadWritePaths=/root", "ProtectHome=no"]],
  [
    "a folder in a folder",
    { directories: ["/srv/muster/persist", "/srv/muster", "/srv/muster"] },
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
])("lists the missing systemd unit lines for %s", (_what, requirements, permissions, lines) => {
  expect(missingDropInLines({ ...DEFAULTS, ...requirements }, { ...UNIT, ...permissions })).toEqual(lines);
});
