import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ENGINES, traitsOf, type EngineKind } from "#shared/model/engine-kinds.ts";
import { splitStorage } from "#shared/model/storage-fields.ts";
import { databaseOf, databaseOfReplica, engineOfOptions } from "#shared/registry/queries/databases.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// A database with the trait `hasStorageFields` relies on the checks of placement and on the order of restarts, which
// an applied draft would bypass. So this API lists such a database and can choose its primary, but changes nothing else.

type State = Readonly<RegistryState>;
type Cfg = Readonly<Record<string, unknown>>;

/** Throws `change_refused` for a replica that only the native API changes. */
export function requireChangeableNode(registry: State, uuid: string): void {
  const database = databaseOfReplica(registry, uuid);
  requireChangeable(database?.name ?? uuid, database?.engine ?? nodeLocationsOf(registry).get(uuid)?.engine);
}

/** Throws `change_refused` for a database that only the native API changes. */
export function requireChangeableSet(registry: State, uuid: string): void {
  const database = databaseOf(registry, uuid);
  requireChangeable(database?.name ?? uuid, database?.engine);
}

function requireChangeable(name: string, engine: EngineKind | undefined): void {
  if (traitsOf(engine)?.hasStorageFields !== true) return;
  throw new AppError("change_refused", {
    what: `change ${name} through the topology`,
    reason: `it runs ${engine}; use \`muster databases\` or a manifest`,
  });
}

/** Omits the options in which muster stores such a database's fields. */
export function shownOptions(cfg: Cfg): Cfg {
  const engine = engineOfOptions(cfg);
  if (engine === undefined || !ENGINES[engine].hasStorageFields) return cfg;
  const { [ENGINES[engine].memory.option]: _memory, ...options } = splitStorage(engine, cfg).options;
  return options;
}
