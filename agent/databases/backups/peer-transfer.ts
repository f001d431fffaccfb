import { Type } from "typebox";

import { defineRpc, badRequest } from "#agent/lib/rpc.ts";
import type { DatabaseBackups, FoundBackup, SetBackupStatus } from "#agent/ports/database-backups.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { BackupSource } from "./store-interface.ts";

const CHUNK_MS_MAX = 60_000;
const RESPONSE_MS_MAX = 4000;
/** Only this many of the newest backups are listed, so that they fit into one response. */
const BACKUPS_MAX = 2000;

const BackupSummary = Type.Omit(DatabaseBackup, ["files"]);
const LIST = defineRpc("databases.backups", "bulk", {
  response: Type.Object({ backups: Type.Array(BackupSummary, { maxItems: BACKUPS_MAX }) }),
});

const { id: BackupId, files: Files } = DatabaseBackup.properties;
const READ_CHUNK = defineRpc("databases.backups.piece", "bulk", {
  request: Type.Object({ id: BackupId, file: Files.items.properties.name, at: Type.Integer({ minimum: 0 }) }),
  /** A chunk of a backup file, Base64-encoded. */
  response: Type.Object({ piece: Type.String() }),
  onBadRequest: badRequest("id", "must name a chunk of a backup file"),
  onBadResponse: () => {
    throw new TypeError("a host sent backup data in an unknown format");
  },
});

interface BackupProvider {
  readonly list: () => Promise<readonly DatabaseBackup[]>;
  readonly source: BackupSource;
  /** Returns the backup status of each replica set with a node on this host. */
  readonly statuses: () => ReadonlyMap<string, SetBackupStatus>;
  readonly listsForPeers: () => boolean;
}

/** Mesh client and server for listing and downloading database backups between hosts. */
export class MeshDatabaseBackups implements DatabaseBackups {
  readonly #transport: Pick<Transport, "self" | "request">;
  #provider: BackupProvider | null = null;

  constructor({ transport }: { readonly transport: Pick<Transport, "self" | "request" | "onRequest"> }) {
    this.#transport = transport;
    LIST.handle(transport, async () => ({
      backups: this.#provider?.listsForPeers() === true ? await this.#localSummaries() : [],
    }));
    READ_CHUNK.handle(transport, async ({ id, file, at }, _from, signal) => {
      const piece = await this.#source().readChunk(id, file, at, signal);
      return { piece: Buffer.from(piece).toString("base64") };
    });
  }

  serve(provider: BackupProvider): Disposable {
    this.#provider = provider;
    return { [Symbol.dispose]: () => void (this.#provider = null) };
  }

  get statuses(): ReadonlyMap<string, SetBackupStatus> {
    return this.#provider?.statuses() ?? new Map();
  }

  sourceAt(peer: MemberId): BackupSource {
    if (peer === this.#transport.self) return this.#source();
    return {
      readChunk: async (id, file, at, signal) => {
        const options = { timeoutMs: CHUNK_MS_MAX, signal };
        const response = await READ_CHUNK.call(this.#transport, peer, { id, file, at }, options);
        return Buffer.from(response.piece, "base64");
      },
    };
  }

  #source(): BackupSource {
    if (this.#provider === null) throw new AppError("not_found", { what: "a backup location on this host" });
    return this.#provider.source;
  }

  async of(peers: readonly MemberId[]): Promise<readonly FoundBackup[]> {
    return (await this.survey(peers)).backups;
  }

  async survey(peers: readonly MemberId[]): ReturnType<DatabaseBackups["survey"]> {
    const found = new Map<string, FoundBackup>();
    // This host goes last, so that a backup it can access itself is attributed to it and not to a peer.
    const selfLast = peers.toSorted(
      (a, b) => Number(a === this.#transport.self) - Number(b === this.#transport.self),
    );
    const results = await Promise.all(
      selfLast.map(async (peer) => ({ peer, heads: await this.#listAt(peer) })),
    );
    for (const { peer, heads } of results)
      for (const summary of heads ?? []) found.set(summary.id, { ...summary, peer });
    return {
      backups: [...found.values()].toSorted((a, b) => b.at - a.at),
      silent: results.filter(({ heads }) => heads === null).map(({ peer }) => peer),
    };
  }

  /** Lists a host's backups. Returns null if the request fails. */
  async #listAt(peer: MemberId): Promise<readonly Omit<DatabaseBackup, "files">[] | null> {
    if (peer === this.#transport.self) return this.#localSummaries().catch(() => null);
    const listing = LIST.call(this.#transport, peer, {}, { timeoutMs: RESPONSE_MS_MAX });
    return listing.then(({ backups }) => backups).catch(() => null);
  }

  async #localSummaries(): Promise<readonly Omit<DatabaseBackup, "files">[]> {
    const newestFirst = ((await this.#provider?.list()) ?? [])
      .toSorted((a, b) => b.at - a.at)
      .slice(0, BACKUPS_MAX);
    return newestFirst.map(({ files: _files, ...summary }) => summary);
  }
}
