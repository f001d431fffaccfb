import { existsSync } from "node:fs";

import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { scopeOf } from "#shared/lib/ip-address.ts";
import { INSTALL_TUNNEL } from "#shared/issues/network.ts";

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

/** Rejects if this packaged host would talk in clear text to or from a public address. */
export async function requireTunnel(name: string, addresses: readonly string[]): Promise<void> {
  const why = addresses.some((one) => scopeOf(one) === "public") ? whyNoTunnelTools() : null;
  if (why === null || (await findPrivileged()) === null) return;
  const text = `${name} cannot encrypt its workloads' traffic over a public network, because ${why}; run \`${INSTALL_TUNNEL}\` there`;
  throw new AppError("config_error", { field: "node.identity.addr", rule: text }, text);
}
