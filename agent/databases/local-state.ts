import { randomUUID } from "node:crypto";

import { Type, type Static } from "typebox";

import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { Generation } from "#shared/model/engine-status.ts";
import { StateFile, type StateStorage } from "#agent/databases/engines/state-file.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

/** Engine-independent state that the agent persists for each database. */
const LocalState = Type.Object({
  version: Type.Literal(1),
  uuid: Type.String(),
  /** The replica set and primary that the database was last configured for. */
  follows: Type.Union([Type.Object({ replicaset: Type.String(), master: Type.String() }), Type.Null()]),
  /** The newest configuration version that the database has accepted. */
  applied: Type.Union([Type.Integer(), Type.Null()]),
  /** The replica set and term in which the database was last the primary. */
  promoted: Type.Union([Type.Object({ replicaset: Type.String(), term: Type.Integer() }), Type.Null()]),
  /** Whether the database's uuid was randomly generated because neither settings nor data supplied one. */
  drawn: Type.Optional(Type.Boolean()),
  /** Set once the database has been a dedicated router. */
  isRouter: Type.Optional(Type.Literal(true)),
  /** The job that last reinitialized the database. */
  renewedBy: Type.Optional(Type.Union([Type.Integer(), Type.Null()])),
  /** See `EngineStatus.repairedMs`. */
  repairedMs: Type.Optional(Type.Number()),
  /** The backup restore that the data descends from, if any. */
  generation: Type.Optional(Generation),
  /** The last election for which the database stopped confirming writes, and the cluster's incarnation then. */
  stoppedConfirming: Type.Optional(
    Type.Object({ replicaset: Type.String(), term: Type.Integer(), incarnation: Type.Integer() }),
  ),
  /** The replica set and term for which this agent last granted a failsafe lease. */
  consented: Type.Union([Type.Object({ replicaset: Type.String(), term: Type.Integer() }), Type.Null()]),
});
export type LocalState = Readonly<Static<typeof LocalState>>;

const DEFAULTS: LocalState = {
  version: 1,
  uuid: "",
  follows: null,
  applied: null,
  promoted: null,
  consented: null,
};

export interface LocalStateStore {
  readonly current: LocalState;
  /** Updates a database's local state and resolves once it is on disk. */
  change(changes: Partial<Omit<LocalState, "version" | "uuid">>): Promise<void>;
}

export interface AdoptableStateStore extends LocalStateStore {
  /** Resets the local state of a database and gives it `uuid`. Takes effect at the agent's next start. */
  adopt(uuid: string): Promise<void>;
}

/**
 * Opens a database's state file. Rejects with `StoreDamaged`.
 *
 * @param configuredUuid The uuid from the settings, or null.
 * @param dataUuid The uuid in the data files, or null.
 */
export async function openLocalState(
  path: string,
  configuredUuid: string | null,
  { dataUuid = null, storage }: { readonly dataUuid?: string | null; readonly storage?: StateStorage } = {},
): Promise<AdoptableStateStore> {
  const file = new StateFile(path, { schema: LocalState, defaults: DEFAULTS }, storage);
  const before = await file.read().catch((error: unknown) => {
    const cause = errorMessage(error);
    throw new StoreDamaged(cause, "remove the file, and set the database's `uuid` in the configuration");
  });
  // A router whose application calls `box.cfg` has a random uuid in its data, which nothing refers to.
  const isOnlyRouter = before.isRouter === true && before.follows === null;
  const givenUuid = configuredUuid ?? (isOnlyRouter ? null : dataUuid);
  const isNew = givenUuid === null && before.uuid === "";
  const uuid = givenUuid ?? (isNew ? randomUUID() : before.uuid);
  let current: LocalState = before.uuid === uuid ? before : { ...DEFAULTS, uuid, drawn: isNew };
  await file.change(current);
  return {
    get current() {
      return current;
    },
    change: (changes) => {
      current = { ...current, ...changes };
      return file.change(changes);
    },
    adopt: (other) => file.change({ ...DEFAULTS, uuid: other, drawn: false }),
  };
}
