import { execFileSync, spawnSync } from "node:child_process";

import { expect, test } from "vitest";

import { tapCommands } from "#agent/privileged/tap-devices.ts";

const BRIDGE = "ip link add br0 type bridge vlan_filtering 1";
const hasVlans = spawnSync("unshare", ["--net", "sh", "-c", BRIDGE]).status === 0;

test.skipIf(!hasVlans)(
  `a VM's NIC is only in its own VLAN${hasVlans ? "" : "; not here: that needs root, and a kernel whose bridges know VLANs"}`,
  () => {
    const name = "muster012345678";
    const commands = tapCommands({ name, to: { bridge: "br0", vlan: 7 } }, 0).map((words) => words.join(" "));
    const script = [BRIDGE, ...commands, `bridge -json vlan show dev ${name}`].join("\n");
    expect(JSON.parse(execFileSync("unshare", ["--net", "sh", "-ec", script], { encoding: "utf8" }))).toEqual(
      [{ ifname: name, vlans: [{ vlan: 7, flags: ["PVID", "Egress Untagged"] }] }],
    );
  },
);
