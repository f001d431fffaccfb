import { whyNoTunnelTools } from "#agent/host/programs/network-tools.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { scopeOf } from "#shared/lib/ip-address.ts";
import { INSTALL_TUNNEL } from "#shared/issues/network.ts";

/** Rejects if this packaged host would talk in clear text to or from a public address. */
export async function requireTunnel(name: string, addresses: readonly string[]): Promise<void> {
  const why = addresses.some((one) => scopeOf(one) === "public") ? whyNoTunnelTools() : null;
  if (why === null || (await findPrivileged()) === null) return;
  const text = `${name} cannot encrypt its workloads' traffic over a public network, because ${why}; run \`${INSTALL_TUNNEL}\` there`;
  throw new AppError("config_error", { field: "node.identity.addr", rule: text }, text);
}
