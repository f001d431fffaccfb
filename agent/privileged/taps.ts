import type { BridgePort, TapOrder } from "#agent/ports/privileged.ts";

/** No other device of a host is called like that. */
export const TAP = /^muster[0-9a-f]{9}$/;
export const BRIDGE = /^\w[\w.-]{0,14}$/;

/** What root runs to remove a tap device, or to make one that a user may open, and to connect it to a bridge. */
export function tapCommands(
  { name, to }: Pick<TapOrder, "name" | "to">,
  user: number,
): readonly (readonly [string, ...string[]])[] {
  if (to === null) return [["ip", "link", "delete", "dev", name]];
  return [
    ["ip", "tuntap", "add", "dev", name, "mode", "tap", "user", String(user)],
    ...portCommands(name, to),
  ];
}

/** The same to connect a device that is there. */
export function portCommands(
  name: string,
  { bridge, vlan }: BridgePort,
): readonly (readonly [string, ...string[]])[] {
  // A bridge takes the lowest address of its ports for its own: it would change with each guest, and the host be out of reach for a while.
  const address = ["fe", ...(`0${name.slice(-9)}`.match(/../g) ?? [])].join(":");
  const tagged = [
    ["bridge", "vlan", "del", "dev", name, "vid", "1"],
    ["bridge", "vlan", "add", "dev", name, "vid", String(vlan), "pvid", "untagged"],
  ] as const;
  return [
    ["ip", "link", "set", "dev", name, "address", address, "master", bridge],
    // Only the port of a bridge can be that: so it is no part of a bond, or of anything else.
    ["ip", "link", "set", "dev", name, "type", "bridge_slave", "learning", "on"],
    ...(vlan === null ? [] : tagged),
    ["ip", "link", "set", "dev", name, "up"],
  ];
}
