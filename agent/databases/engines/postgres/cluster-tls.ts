import { join } from "node:path";

import { Type } from "typebox";

import { StateFile } from "#agent/databases/engines/state-file.ts";
import {
  renewedIdentity,
  TlsIdentity,
  trustAnchorOf,
  type IdentityDeps,
} from "#agent/databases/engines/tls-identity.ts";
import { TLS_FILES } from "#shared/databases/engines/postgres/server-settings.ts";
import type { ReplicaTrust } from "#shared/databases/tls.ts";
import { Nullable } from "#shared/model/nullable.ts";

const STATE = { schema: Type.Object({ identity: Nullable(TlsIdentity) }), defaults: { identity: null } };

/** Returns the texts of `TLS_FILES` by name. */
export type TlsFiles = (trust: ReplicaTrust) => Promise<Readonly<Record<string, string>>>;

/**
 * Keeps a replica's certificate, so that it can start while its host cannot sign one.
 *
 * @param directory The agent's directory for the database.
 */
export function storedTlsFiles(deps: IdentityDeps, directory: string): TlsFiles {
  const state = new StateFile(join(directory, "tls.json"), STATE);
  return async (trust) => {
    const identity = await renewedIdentity(deps, trust, (await state.read()).identity);
    await state.change({ identity });
    return { [TLS_FILES.identity]: identity.pem, [TLS_FILES.ca]: trustAnchorOf(identity) };
  };
}
