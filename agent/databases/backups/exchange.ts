import { Type } from "typebox";

import type { DatabaseBackups, FoundBackup, SetBackupTold } from "#agent/ports/database-backups.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { BackupSource } from "./store.ts";

const METHOD = "databases.backups";
const PIECE = "databases.backups.piece";
/** Timeout for fetching one file chunk from a peer. */
const PIECE_MS_MAX = 60_000;
const ANSWER_MS_MAX = 4000;
/** Only this many of the newest backups are listed, so that they fit into one response. */
const BACKUPS_MAX = 2000;

const Head = Type.Omit(DatabaseBackup, ["files"]);
const answers = checkerOf(Type.Object({ backups: Type.Array(Head, { maxItems: BACKUPS_MAX }) }));

const { id: BackupId, files: Files } = DatabaseBackup.properties;
const questions = checkerOf(
  Type.Object({ id: BackupId, file: Files.items.properties.name, at: Type.Integer({ minimum: 0 }) }),
);
/** The chunk is Base64-encoded. */
const pieces = checkerOf(Type.Object({ piece: Type.String() }));

interface Served {
  /** Lists all backups that this host can access. */
  readonly list: () => Promise<readonly DatabaseBackup[]>;
  readonly source: BackupSource;
  /** Returns the backup status of each replica set with a node on this host. */
  readonly told: () => ReadonlyMap<string, SetBackupTold>;
  /** Whether this host lists its backups when another host requests them. */
  readonly tellsOthers: () => boolean;
}

/** Mesh client and server for listing and downloading database backups between hosts. */
export class MeshDatabaseBackups implements DatabaseBackups {
  readonly #transport: Pick<Transport, "self" | "request">;
  #served: Served | null = null;

  constructor({ transport }: { readonly transport: Pick<Transport, "self" | "request" | "onRequest"> }) {
    this.#transport = transport;
    transport.onRequest(METHOD, async () => {
      const backups = this.#served?.tellsOthers() === true ? await this.#heads() : [];
      return { backups: backups as unknown as Wire };
    });
    transport.onRequest(PIECE, async (_from, asked, signal) => {
      if (!questions.Check(asked))
        throw new AppError("bad_request", { field: "id", rule: "must name a piece of a backup" });
      const piece = await this.#source().piece(asked.id, asked.file, asked.at, signal);
      return { piece: Buffer.from(piece).toString("base64") };
    });
  }

  /** Serves this host's backups until the result is disposed. */
  serve(served: Served): Disposable {
    this.#served = served;
    return { [Symbol.dispose]: () => void (this.#served = null) };
  }

  get told(): ReadonlyMap<string, SetBackupTold> {
    return this.#served?.told() ?? new Map();
  }

  /** Returns a reader for the backups that `peer` can access. */
  sourceAt(peer: MemberId): BackupSource {
    if (peer === this.#transport.self) return this.#source();
    return {
      piece: async (id, file, at, signal) => {
        const options = { timeoutMs: PIECE_MS_MAX, signal };
        const said: unknown = await this.#transport.request(peer, "bulk", PIECE, { id, file, at }, options);
        if (!pieces.Check(said)) throw new TypeError("a host sends a backup in an unknown form");
        return Buffer.from(said.piece, "base64");
      },
    };
  }

  #source(): BackupSource {
    if (this.#served === null) throw new AppError("not_found", { what: "a place for backups on this host" });
    return this.#served.source;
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
    const answered = await Promise.all(
      selfLast.map(async (peer) => ({ peer, heads: await this.#ask(peer) })),
    );
    for (const { peer, heads } of answered)
      for (const head of heads ?? []) found.set(head.id, { ...head, peer });
    return {
      backups: [...found.values()].toSorted((a, b) => b.at - a.at),
      silent: answered.filter(({ heads }) => heads === null).map(({ peer }) => peer),
    };
  }

  /** Lists a host's backups. Returns null if the request fails. */
  async #ask(peer: MemberId): Promise<readonly Omit<DatabaseBackup, "files">[] | null> {
    if (peer === this.#transport.self) return this.#heads().catch(() => null);
    const said: unknown = await this.#transport
      .request(peer, "bulk", METHOD, {}, { timeoutMs: ANSWER_MS_MAX })
      .catch(() => null);
    return answers.Check(said) ? said.backups : null;
  }

  async #heads(): Promise<readonly Omit<DatabaseBackup, "files">[]> {
    const newestFirst = ((await this.#served?.list()) ?? [])
      .toSorted((a, b) => b.at - a.at)
      .slice(0, BACKUPS_MAX);
    return newestFirst.map(({ files: _files, ...head }) => head);
  }
}
