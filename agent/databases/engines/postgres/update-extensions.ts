import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { listDatabases } from "./databases.ts";
import { findExtension, updateExtension } from "./extensions.ts";
import { openPeerSession, openWithoutOwner, type OpenSession } from "./open-session.ts";

interface Deps {
  readonly clock: Clock;
  readonly open: OpenSession;
  readonly appendLog: (line: string) => void;
}

/** Updates the listed extensions in all of a primary's databases. What cannot be updated is a warning in the log. */
export async function updateExtensions(deps: Deps, desired: DesiredEngineState): Promise<void> {
  const { extensions } = postgresOptionsOf(desired.cfg);
  if (extensions.length === 0) return;
  using admin = await deps.open(ADMIN_DATABASE);
  const update = async (database: string, name: string): Promise<void> => {
    using session = await openWithoutOwner(deps.open, admin, database);
    const { version = null, available = "" } = (await findExtension(session, name)) ?? {};
    if (version === null || version === available) return;
    await requireOnReplicas(deps, desired, { name, available });
    await updateExtension(session, name);
    deps.appendLog(
      `The extension ${name} in ${database} now has version ${available} (previously ${version}).`,
    );
  };
  for (const database of await listDatabases(admin, "open"))
    for (const name of extensions)
      await update(database, name).catch((error: unknown) =>
        deps.appendLog(
          warningLine(`the extension ${name} in ${database} was not updated: ${errorMessage(error)}`),
        ),
      );
}

/** An older library could not run the updated objects after a failover. */
async function requireOnReplicas(
  { clock }: Deps,
  desired: DesiredEngineState,
  { name, available }: { readonly name: string; readonly available: string },
): Promise<void> {
  for (const { address } of desired.replicaSet?.peers ?? []) {
    using peer = await openPeerSession(clock, address, desired).catch(() => {
      throw new Error(`the replica at ${address} does not respond`);
    });
    if ((await findExtension(peer, name))?.available !== available)
      throw new Error(
        `the host of the replica at ${address} lacks version ${available}; install the same package there`,
      );
  }
}
