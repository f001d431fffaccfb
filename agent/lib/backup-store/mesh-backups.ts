import { Type } from "typebox";

import { ASKS_FOR_STREAM, GRANTS_STREAM, defineRpc, badRequest } from "#agent/lib/rpc.ts";
import type { BackupListing, Found } from "#agent/ports/backup-store.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Findings } from "#shared/lib/backup-choice.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { StoredBackup, withoutFindings } from "#shared/model/stored-backups.ts";
import { chunksFrom } from "./download.ts";
import type { BackupKind, BackupSource } from "./store-interface.ts";

const CHUNK_MS_MAX = 60_000;
const RESPONSE_MS_MAX = 4000;
/** Only this many of the newest backups are listed for a peer, so that they fit into one response. */
const BACKUPS_MAX = 2000;

const { id: BackupId, files: Files } = StoredBackup.properties;

function defineRpcs<M extends StoredBackup>({ directory, manifest }: BackupKind<M>) {
  const method = `${directory || "databases"}.backups`;
  const Summary = Type.Unsafe<Omit<M, "files">>(Type.Omit(manifest, ["files"]));
  return {
    list: defineRpc(method, "bulk", {
      response: Type.Object({
        backups: Type.Array(Summary, { maxItems: BACKUPS_MAX }),
        /** Absent from agents before 0.6, which pass on whatever a backup.json claims about itself. */
        hasFindings: Type.Optional(Type.Boolean()),
      }),
    }),
    readChunk: defineRpc(`${method}.piece`, "bulk", {
      request: Type.Object({
        id: BackupId,
        file: Files.items.properties.name,
        at: Type.Integer({ minimum: 0 }),
        ...ASKS_FOR_STREAM,
      }),
      /** A chunk of a backup file, Base64-encoded. */
      response: Type.Object({ piece: Type.String(), ...GRANTS_STREAM }),
      onBadRequest: badRequest("id", "must name a chunk of a backup file"),
      onBadResponse: () => {
        throw new TypeError("a host sent backup data in an unknown format");
      },
    }),
  };
}

export interface BackupProvider<M> {
  readonly list: () => Promise<readonly M[]>;
  readonly source: BackupSource;
  readonly listsForPeers: () => boolean;
}

/** Mesh client and server for listing and downloading one kind of backup between hosts. */
export class MeshBackups<
  M extends StoredBackup,
  P extends BackupProvider<M> = BackupProvider<M>,
> implements BackupListing<M> {
  readonly #transport: FileTransport;
  readonly #rpcs: ReturnType<typeof defineRpcs<M>>;
  protected provider: P | null = null;

  constructor(kind: BackupKind<M>, { transport }: { readonly transport: FileTransport }) {
    this.#transport = transport;
    this.#rpcs = defineRpcs(kind);
    this.#rpcs.list.handle(transport, async () => ({
      backups:
        this.provider?.listsForPeers() === true ? (await this.#localSummaries()).slice(0, BACKUPS_MAX) : [],
      hasFindings: true,
    }));
    this.#rpcs.readChunk.handle(transport, async ({ id, file, at, stream }, from, signal) => {
      const source = this.#source();
      const offer =
        stream && transport.streams?.offer(from, (ended) => chunksFrom(source, { id, file, at }, ended));
      if (offer) return { piece: "", ticket: offer.ticket };
      const piece = await source.readChunk(id, file, at, signal);
      return { piece: Buffer.from(piece).toString("base64") };
    });
  }

  serve(provider: P): Disposable {
    this.provider = provider;
    return { [Symbol.dispose]: () => void (this.provider = null) };
  }

  sourceAt(peer: MemberId): BackupSource {
    if (peer === this.#transport.self) return this.#source();
    return {
      readChunk: async (id, file, at, signal) => {
        const options = { timeoutMs: CHUNK_MS_MAX, signal };
        const response = await this.#rpcs.readChunk.call(this.#transport, peer, { id, file, at }, options);
        return Buffer.from(response.piece, "base64");
      },
      readFile: (id, file, signal) => this.#readFile(peer, id, file, signal),
    };
  }

  async *#readFile(
    peer: MemberId,
    id: string,
    file: string,
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array> {
    const { streams } = this.#transport;
    const request = { id, file, at: 0, stream: streams !== undefined };
    const options = { timeoutMs: CHUNK_MS_MAX, signal };
    const { piece, ticket } = await this.#rpcs.readChunk.call(this.#transport, peer, request, options);
    if (streams && ticket) return yield* streams.read(peer, ticket, { stallMs: CHUNK_MS_MAX, signal });
    const first = Buffer.from(piece, "base64");
    yield first;
    yield* chunksFrom(this.sourceAt(peer), { id, file, at: first.length }, signal);
  }

  #source(): BackupSource {
    if (this.provider === null) throw new AppError("not_found", { what: "a backup location on this host" });
    return this.provider.source;
  }

  async survey(peers: readonly MemberId[]): ReturnType<BackupListing<M>["survey"]> {
    const found = new Map<string, Found<M>>();
    // This host goes last, so that a backup it can access itself is attributed to it and not to a peer.
    const selfLast = peers.toSorted(
      (a, b) => Number(a === this.#transport.self) - Number(b === this.#transport.self),
    );
    const results = await Promise.all(
      selfLast.map(async (peer) => ({ peer, heads: await this.#listAt(peer) })),
    );
    for (const { peer, heads } of results)
      for (const summary of heads ?? [])
        if (certaintyOf(summary) >= certaintyOf(found.get(summary.id)))
          found.set(summary.id, { ...summary, peer });
    return {
      backups: [...found.values()].toSorted((a, b) => b.at - a.at),
      silent: results.filter(({ heads }) => heads === null).map(({ peer }) => peer),
    };
  }

  /** Lists a host's backups. Returns null if the request fails. */
  async #listAt(peer: MemberId): Promise<readonly Omit<M, "files">[] | null> {
    if (peer === this.#transport.self) return this.#localSummaries().catch(() => null);
    const listing = this.#rpcs.list.call(this.#transport, peer, {}, { timeoutMs: RESPONSE_MS_MAX });
    return listing
      .then(({ backups, hasFindings }) => (hasFindings === true ? backups : backups.map(withoutFindings)))
      .catch(() => null);
  }

  async #localSummaries(): Promise<Omit<M, "files">[]> {
    const newestFirst = ((await this.provider?.list()) ?? []).toSorted((a, b) => b.at - a.at);
    return newestFirst.map(({ files: _files, ...summary }) => summary);
  }
}

/** Ranks the hosts' reports about one backup: a host that has the key knows more than one that has another, or none. */
function certaintyOf(summary: Findings | undefined): number {
  const { authenticated, problem } = summary ?? {};
  return 2 * [undefined, false, true].indexOf(authenticated) + Number(problem !== undefined);
}
