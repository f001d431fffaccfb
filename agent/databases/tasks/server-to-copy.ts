import { lookup } from "node:dns/promises";

import type { ServerToCopy } from "#agent/databases/engines/import-interface.ts";
import { outboundAddressFilter } from "#agent/lib/outbound/address-filter.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { DUMP_URL_CONTEXT } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { caBundleOf } from "#shared/registry/queries/trusted-authorities.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { databases } from "#shared/registry/queries/databases.ts";

interface Parts {
  readonly kind: EngineKind;
  readonly registry: Pick<Registry, "state">;
  readonly secrets: Pick<Secrets, "open">;
}

/** Decrypts a server's URL, and resolves its host once. Rejects if the cluster may not call it. */
export async function serverToCopy(
  encryptedUrl: string,
  { kind, registry, secrets }: Parts,
): Promise<ServerToCopy> {
  const { state } = registry;
  if (isRehearsal(state))
    throw new Error("this cluster is a rehearsal, which calls no other server; use a dump file");
  const url = secrets.open(encryptedUrl, DUMP_URL_CONTEXT);
  if (url === null) throw new Error("this host lacks the key to decrypt the URL");
  const { host = "", port = 0 } = ENGINE_LOGIC[kind].sqlDumps?.endpointOf(url) ?? {};
  const found = await lookup(host, { all: true, order: "ipv4first" }).catch((error: unknown) => {
    throw new Error(`the name ${host} cannot be resolved (${errorCode(error)})`);
  });
  const isAllowed = outboundAddressFilter([]);
  const { address } =
    found.find((one) => isAllowed(one.address) || isOwnDatabase(state, one.address, port)) ?? {};
  if (address === undefined)
    throw new Error(
      `${host} is a local or reserved address; use the server's network address, or a dump file`,
    );
  return { url, address, authority: caBundleOf(state) };
}

/** A cluster on one machine has its databases on loopback. */
function isOwnDatabase(state: Readonly<RegistryState>, address: string, port: number): boolean {
  return (
    state.members.values().some(({ addr }) => addr === address) &&
    databases(state).some((one) => [one.port, one.readPort].includes(port))
  );
}
