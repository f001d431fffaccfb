import { randomUUID } from "node:crypto";

import { Type, type Static } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { JournaledWriter } from "./journaled-writer.ts";
import { KEYS } from "./key-layout.ts";
import { decodeJsonRecord, encodeRecord } from "./checksummed-record.ts";
import type { Database, BatchOperation, ReadView } from "./leveldb.ts";
import type { ClusterIdentity, IdentityStore } from "#agent/ports/cluster-stores.ts";
import { assert } from "#shared/lib/assert.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EpochMs } from "#shared/lib/time.ts";

const Host = Type.Object({
  uuid: Type.String({ minLength: 36, maxLength: 36 }),
  starts: Type.Integer({ minimum: 1 }),
  /** The host's peer id. Absent in records from earlier versions; filled in on the next start. */
  peer: Type.Optional(Type.String({ minLength: 1 })),
});
type Host = Static<typeof Host>;
const HostRecord = lazyValidator(Host);

const ClusterRecord = lazyValidator(
  Type.Object({
    clusterId: Type.String({ minLength: 1 }),
    incarnation: Type.Integer({ minimum: 1 }),
    lineage: Type.Optional(Type.String({ minLength: 1 })),
    recoveries: Type.Optional(
      Type.Array(
        Type.Object({
          incarnation: Type.Integer({ minimum: 1 }),
          index: Type.Integer({ minimum: 0 }),
          at: Type.Unsafe<EpochMs>(Type.Integer()),
        }),
      ),
    ),
    uid: Type.Integer({ minimum: 1 }),
    contacts: Type.Array(Type.Object({ peer: Type.String(), meshAddrs: Type.Array(Type.String()) })),
    paths: Type.Optional(
      Type.Object({
        persistent: Type.String(),
        ephemeral: Type.String(),
        bigstore: Type.Union([Type.String(), Type.Null()]),
      }),
    ),
  }),
);

/** Persists this host's identity and its cluster identity. */
export class LevelIdentityStore implements IdentityStore {
  readonly #db: Database;
  readonly #writes: JournaledWriter;
  #host: Promise<Host> | null = null;

  constructor(deps: { readonly db: Database; readonly writes: JournaledWriter }) {
    this.#db = deps.db;
    this.#writes = deps.writes;
  }

  /** Returns the host's UUID and start count. The count is incremented only once per database open. */
  async host(): Promise<{ uuid: string; starts: number }> {
    this.#host ??= this.#countStart();
    const { uuid, starts } = await this.#host;
    return { uuid, starts };
  }

  async peer(): Promise<MemberId | null> {
    return (await this.#readHost())?.peer ?? null;
  }

  async savePeer(peer: MemberId, inPlaceOf: MemberId | null = null): Promise<void> {
    await this.host();
    const host = await this.#readHost();
    const mayTake = host?.peer === undefined || host.peer === peer || host.peer === inPlaceOf;
    assert(host !== null && mayTake, "a store never changes hands");
    await this.#writeHost({ ...host, peer });
  }

  cluster(): Promise<ClusterIdentity | null> {
    return this.clusterAt({});
  }

  async clusterAt(view: ReadView): Promise<ClusterIdentity | null> {
    const record = await this.#db.get(KEYS.cluster, view);
    return record === undefined ? null : decodeJsonRecord(record, ClusterRecord, "the cluster's identity");
  }

  async saveCluster(identity: ClusterIdentity): Promise<void> {
    await this.#writes.write([clusterStep(identity)]);
  }

  async #countStart(): Promise<Host> {
    const before = (await this.#readHost()) ?? { uuid: randomUUID(), starts: 0 };
    // Persist the start count before use: two runs of an agent must never share a session number.
    const now = { ...before, starts: before.starts + 1 };
    await this.#writeHost(now);
    return now;
  }

  async #readHost(): Promise<Host | null> {
    const record = await this.#db.get(KEYS.host);
    return record === undefined ? null : decodeJsonRecord(record, HostRecord, "the host's identity");
  }

  async #writeHost(host: Host): Promise<void> {
    const value = encodeRecord(JSON.stringify(host));
    await this.#writes.write([{ type: "put", key: KEYS.host, value }]);
  }
}

export function clusterStep(identity: ClusterIdentity): BatchOperation {
  return { type: "put", key: KEYS.cluster, value: encodeRecord(JSON.stringify(identity)) };
}
