import { join } from "node:path";

import { encrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import { bytesOf, prune, saveAndPrune } from "#agent/lib/backup-store/retention.ts";
import type { NewBackup } from "#agent/lib/backup-store/store-interface.ts";
import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { FoundBackup } from "#agent/ports/database-backups.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { LogBatch } from "#shared/model/log-archive.ts";
import { ENCRYPTED_VERSION, type StoredBackup } from "#shared/model/stored-backups.ts";
import { ownerOfBackup } from "#shared/registry/queries/backup-ids.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { newestUsableBackup } from "#shared/registry/queries/usable-backups.ts";
import { requireFreeSpace } from "./dump-staging.ts";
import type { Files, NewBatch } from "./log-shipper.ts";
import { batchReader, type DatabaseStore } from "./log-store.ts";
import type { MeshDatabaseBackups, OfferedBatch } from "./peer-transfer.ts";
import { sendBatch } from "./remote-log.ts";

const LIST_INTERVAL_MS = 600_000;

export interface ArchiveDeps {
  readonly registry: Pick<Registry, "state">;
  readonly self: string;
  readonly clock: Clock;
  readonly log: Log;
  readonly store: DatabaseStore;
  readonly peers: Pick<MeshDatabaseBackups, "of" | "sourceAt" | "offerBatch"> | undefined;
}

/** The stored backups of one replica's database, and the batches of their logs. */
export class BackupSeries {
  readonly #deps: ArchiveDeps;
  readonly #node: string;
  readonly #setting: BackupStoreSetting;
  #local: readonly DatabaseBackup[] = [];
  /** The backups that only the hosts of other replicas have. */
  #remote: readonly FoundBackup[] = [];
  /** Null until the listing is known to be current. */
  #refreshedMs: number | null = null;

  constructor(deps: ArchiveDeps, node: string, setting: BackupStoreSetting) {
    this.#deps = deps;
    this.#node = node;
    this.#setting = setting;
  }

  get isKnown(): boolean {
    return this.#refreshedMs !== null;
  }

  get newest(): Omit<DatabaseBackup, "files"> | undefined {
    const { state } = this.#deps.registry;
    const remote = this.#remote.filter(({ peer }) => state.members.get(peer)?.failedAt === null);
    return newestUsableBackup(state, [...this.#local, ...remote]);
  }

  get newestLocal(): DatabaseBackup | undefined {
    return newestUsableBackup(this.#deps.registry.state, this.#local);
  }

  /** The backup whose log this host may continue: only this incarnation's, and only with the protection that it has. */
  get continuable(): Omit<DatabaseBackup, "files"> | undefined {
    const backup = this.newest;
    if (backup === undefined || ownerOfBackup(this.#deps.registry.state, backup) !== "own") return undefined;
    const hasKey = this.#setting.encryptionKeyFile !== undefined;
    return (hasKey ? backup.authenticated === true : backup.version !== ENCRYPTED_VERSION)
      ? backup
      : undefined;
  }

  invalidate(): void {
    this.#refreshedMs = null;
  }

  /** Lists the backups if that is due. It expires them too, because a former primary takes no more that would. */
  async refresh(signal: AbortSignal): Promise<void> {
    const { registry, self, clock, peers } = this.#deps;
    if (clock.monotonicMs() - (this.#refreshedMs ?? -Infinity) < LIST_INTERVAL_MS) return;
    if (this.isKnown) await prune(this.#deps, this.#series(signal), 0, signal);
    const { uuid, nodes = [] } = appliedSetOf(registry.state, this.#node) ?? {};
    const hosts = nodes.flatMap((node) => nodeLocationsOf(registry.state).get(node.uuid)?.peer ?? []);
    const others = this.#setting.bucket === undefined ? hosts.filter((peer) => peer !== self) : [];
    const found = (await peers?.of(others)) ?? [];
    const ids = new Set((await this.list(signal)).map(({ id }) => id));
    this.#remote = found.filter(({ id, replicaset }) => replicaset === uuid && !ids.has(id));
    this.#refreshedMs = clock.monotonicMs();
  }

  /** Lists the backups in this host's store. */
  async list(signal: AbortSignal): Promise<readonly DatabaseBackup[]> {
    const all = await this.#deps.store.list(signal);
    const set = appliedSetOf(this.#deps.registry.state, this.#node);
    return (this.#local = all.filter(({ replicaset }) => replicaset === set?.uuid));
  }

  async lastBatchOf(backup: Omit<DatabaseBackup, "files">, signal: AbortSignal): Promise<LogBatch | null> {
    const { store, peers } = this.#deps;
    const { peer, span } = this.#remote.find(({ id }) => id === backup.id) ?? {};
    if (peer === undefined || peers === undefined) return store.lastBatchOf(backup, signal);
    if (span === undefined) return null;
    const read = await batchReader(peers.sourceAt(peer), backup, this.#setting.encryptionKeyFile);
    return this.#withRemote(read(span.head, signal));
  }

  async saveBackup(backup: NewBackup<DatabaseBackup>, signal: AbortSignal): Promise<DatabaseBackup> {
    return saveAndPrune(this.#deps, await this.#encrypted(backup, signal), this.#series(signal), signal);
  }

  async saveBatch(batch: NewBatch, files: Files, signal: AbortSignal): Promise<LogBatch> {
    const { registry, self, store, peers } = this.#deps;
    const bytes = await bytesOf(files);
    const lacksBytes = await store.missingBytesFor(bytes);
    if (lacksBytes > 0) await prune(this.#deps, this.#series(signal), lacksBytes, signal);
    if (lacksBytes > 0 && (await store.missingBytesFor(bytes)) > 0)
      throw new Error(`${store.location} is full`);
    const origin = { version: 1, host: nameOf(registry.state, self), job: null } as const;
    const manifest = { ...origin, ...batch, totalBytes: batch.totalBytes + bytes };
    const final = await this.#encrypted<LogBatch>({ ...files, manifest }, signal);
    if (this.#local.some(({ id }) => id === batch.backup))
      return (await store.openLog({ id: batch.backup })).save(final, signal);
    const { peer } = this.#remote.find(({ id }) => id === batch.backup) ?? {};
    if (peer === undefined || peers === undefined) throw new Error(`the backup ${batch.backup} is gone`);
    const offer = (offered: OfferedBatch) => peers.offerBatch(peer, offered, signal);
    return this.#withRemote(sendBatch({ store, offer }, final, this.#node, signal));
  }

  /** Gives up the other hosts' backups if one fails, because it may be lost with them. This host then takes its own. */
  #withRemote<T>(work: Promise<T>): Promise<T> {
    return work.catch((error: unknown) => {
      this.#remote = [];
      throw error;
    });
  }

  #series(signal: AbortSignal) {
    return { list: () => this.list(signal), keepMs: this.#setting.keepMs };
  }

  async #encrypted<M extends StoredBackup>(plain: NewBackup<M>, signal: AbortSignal): Promise<NewBackup<M>> {
    const { encryptionKeyFile } = this.#setting;
    if (encryptionKeyFile === undefined) return plain;
    if (plain.files.length > 0) await requireFreeSpace(plain.directory, await bytesOf(plain));
    const keys = await readKeys(encryptionKeyFile);
    return encrypt(plain, { keys, into: join(plain.directory, "encrypted") }, signal);
  }
}
