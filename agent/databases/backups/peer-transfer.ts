import { Type, type Static } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import { MeshBackups, type BackupProvider } from "#agent/lib/backup-store/mesh-backups.ts";
import type { BackupKind } from "#agent/lib/backup-store/store-interface.ts";
import type { DatabaseBackups, FoundBackup, SetBackupStatus } from "#agent/ports/database-backups.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { DatabaseBackup } from "#shared/model/database-backups.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Has the batches of each backup's log. See shared/model/log-archive.ts. */
export const LOG_DIRECTORY = "wal";
/** How long a request waits for a primary to store its log. The command line waits 30 s for a response. */
export const FLUSH_MS_MAX = 15_000;

const FLUSH_LOG = defineRpc("databases.flush-log", "bulk", {
  request: Type.Object({ node: Type.String({ maxLength: 64 }) }),
  response: Type.Object({ obstacle: Nullable(Type.String()) }),
});

const { id: Id } = DatabaseBackup.properties;
/** A batch for the log of `backup`, which its sender has in `directory` of `LOG_DIRECTORY`. */
const OfferedBatch = Type.Object({ directory: Id, backup: Id, id: Id });
export type OfferedBatch = Readonly<Static<typeof OfferedBatch>>;

const OFFER_BATCH = defineRpc("databases.offer-batch", "bulk", { request: OfferedBatch });
const OFFER_MS_MAX = 120_000;

export const DATABASE_BACKUPS: BackupKind<DatabaseBackup> = {
  directory: "",
  attachments: LOG_DIRECTORY,
  manifest: DatabaseBackup,
};

interface Provider extends BackupProvider<DatabaseBackup> {
  /** Returns the backup status of each replica set with a node on this host. */
  readonly statuses: () => ReadonlyMap<string, SetBackupStatus>;
  readonly flushLog: (node: string) => Promise<string | null>;
  readonly adoptBatch: (batch: OfferedBatch, from: MemberId, signal: AbortSignal) => Promise<void>;
}

/** Lists and downloads database backups between hosts. */
export class MeshDatabaseBackups extends MeshBackups<DatabaseBackup, Provider> implements DatabaseBackups {
  readonly #transport: FileTransport;

  constructor(deps: { readonly transport: FileTransport }) {
    super(DATABASE_BACKUPS, deps);
    this.#transport = deps.transport;
    FLUSH_LOG.handle(deps.transport, async ({ node }) => ({ obstacle: await this.#flushLocalLog(node) }));
    OFFER_BATCH.handle(deps.transport, async (batch, from, signal) => {
      if (this.provider === null) throw new AppError("not_found", { what: "a backup location on this host" });
      await this.provider.adoptBatch(batch, from, signal);
      return {};
    });
  }

  /** Resolves once a host has copied a batch from this one. See ./remote-log.ts. */
  async offerBatch(peer: MemberId, batch: OfferedBatch, signal: AbortSignal): Promise<void> {
    await OFFER_BATCH.call(this.#transport, peer, batch, { timeoutMs: OFFER_MS_MAX, signal });
  }

  flushLog(peer: MemberId, node: string): Promise<string | null> {
    if (peer === this.#transport.self) return this.#flushLocalLog(node);
    return FLUSH_LOG.call(this.#transport, peer, { node }, { timeoutMs: FLUSH_MS_MAX + 2000 }).then(
      ({ obstacle }) => obstacle,
      () => "the primary's host did not respond",
    );
  }

  async #flushLocalLog(node: string): Promise<string | null> {
    return this.provider === null ? "the primary's host takes no backups" : this.provider.flushLog(node);
  }

  get statuses(): ReadonlyMap<string, SetBackupStatus> {
    return this.provider?.statuses() ?? new Map();
  }

  async of(peers: readonly MemberId[]): Promise<readonly FoundBackup[]> {
    return (await this.survey(peers)).backups;
  }
}
