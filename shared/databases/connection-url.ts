import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeLocationsOf } from "./ha/replica-set-members.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";

interface Login {
  readonly user: string | null;
  readonly password: string | null;
  readonly isSecure: boolean;
}

export function connectionUrlOf(
  engine: EngineKind,
  address: string,
  { user, password, isSecure }: Login,
): string {
  const quoted = [user, password].flatMap((part) => (part === null ? [] : [encodeURIComponent(part)]));
  const login = user === null ? "" : `${quoted.join(":")}@`;
  const scheme = isSecure ? "rediss" : "redis";
  return engine === "redis" ? `${scheme}://${login}${address}` : `${login}${address}`;
}

/** Returns a database's URL at a host's proxy, which follows the primary. Null if it is unknown or has no port. */
export function proxyAccessOf(
  registry: Readonly<RegistryState>,
  name: string,
  { address, openLogins }: { readonly address: string; readonly openLogins: DecryptLogins },
): { readonly url: string; readonly password: string } | null {
  const { port, nodes = [] } = [...registry.replicaSets.values()].find((one) => one.name === name) ?? {};
  const locations = nodeLocationsOf(registry);
  const [engine] = nodes.flatMap(({ uuid }) => locations.get(uuid)?.engine ?? []);
  const [node] = nodes.flatMap(({ uuid }) => registry.nodes.get(uuid) ?? []);
  if (port === undefined || engine === undefined || node === undefined) return null;
  const [user = null, password = null] = openLogins(node).user?.split(/:(.*)/s) ?? [];
  const url = connectionUrlOf(engine, `${hostInUrl(address)}:${port}`, { user, password, isSecure: false });
  return { url, password: password ?? "" };
}
