import { existsSync } from "node:fs";

/** The root helper has its own PATH. */
const isInstalled = (name: string): boolean =>
  ["/usr/sbin", "/usr/bin", "/sbin"].some((path) => existsSync(`${path}/${name}`));

export const NETWORK_TOOLS = ["nft", "ip"];

/** Whether this host has the programs that close its private ports, and give a container its own network. */
export const hasNetworkTools = (): boolean => NETWORK_TOOLS.every(isInstalled);

/** Returns why this host lacks a program of the tunnel, or null if it has them. */
export function whyNoTunnelTools(): string | null {
  if (!hasNetworkTools()) return "nft or ip is not installed";
  return isInstalled("wg") ? null : "wg is not installed";
}
