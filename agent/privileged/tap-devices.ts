import type { BridgePort, TapRequest } from "#agent/ports/privileged.ts";

/** Matches only the names of muster's own network devices. */
export const TAP_NAME = /^muster[0-9a-f]{9}$/;
export const BRIDGE_NAME = /^\w[\w.-]{0,14}$/;

/** Returns the commands that remove a tap device, or create one for a user and attach it to a bridge. */
export function tapCommands(
  { name, to }: Pick<TapRequest, "name" | "to">,
  user: number,
): readonly (readonly [string, ...string[]])[] {
  if (to === null) return [["ip", "link", "delete", "dev", name]];
  return [
    ["ip", "tuntap", "add", "dev", name, "mode", "tap", "user", String(user)],
    ...bridgePortCommands(name, to),
  ];
}

/** Returns the commands that attach an existing device to a bridge. */
export function bridgePortCommands(
  name: string,
  { bridge, vlan, mtu }: BridgePort,
): readonly (readonly [string, ...string[]])[] {
  // Use a high MAC address. A bridge adopts the lowest address of its ports, and a change would briefly make the host
  // unreachable.
  const address = ["fe", ...(`0${name.slice(-9)}`.match(/../g) ?? [])].join(":");
  const tagged = [
    ["bridge", "vlan", "del", "dev", name, "vid", "1"],
    ["bridge", "vlan", "add", "dev", name, "vid", String(vlan), "pvid", "untagged"],
  ] as const;
  return [
    [
      "ip",
      "link",
      "set",
      "dev",
      name,
      "address",
      address,
      ...(mtu ? ["mtu", String(mtu)] : []),
      "master",
      bridge,
    ],
    // Enabling MAC learning works only on a bridge port, which proves the device did not join a bond or similar.
    ["ip", "link", "set", "dev", name, "type", "bridge_slave", "learning", "on"],
    ...(vlan === null ? [] : tagged),
    ["ip", "link", "set", "dev", name, "up"],
  ];
}
