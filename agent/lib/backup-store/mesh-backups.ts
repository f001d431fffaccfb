import { Type } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import { serveDownloads, type Download } from "#agent/lib/downloads.ts";
import type { BackupListing, Found } from "#agent/ports/backup-store.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Findings } from "#shared/lib/backup-choice.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { StoredBackup } from "#shared/model/stored-backups.ts";
import { chunksFrom } from "./download.ts";
import type { BackupKind, BackupSource, FileRange } from "./store-interface.ts";

/** A chunk may come from a slow bucket. */
const CHUNK_MS_MAX = 60_000;
const RESPONSE_MS_MAX = 4000;
/** Only this many of the newest backups are listed for a peer, so that they fit into one response. */
const BACKUPS_MAX = 2000;

const { id: BackupId, files: Files } = StoredBackup.properties;
const Offset = Type.Integer({ minimum: 0 });

function defineRpcs<M extends StoredBackup>({ directory, manifest }: BackupKind<M>) {
  const method = `${directory || "databases"}.backups`;
  const Summary = Type.Unsafe<Omit<M, "files">>(Type.Omit(manifest, ["files"]));
  return {
    list: defineRpc(method, "bulk", {
      response: Type.Object({ backups: Type.Array(Summary, { maxItems: BACKUPS_MAX }) }),
    }),
    download: {
      method: `${method}.piece`,
      request: Type.Object({
        id: BackupId,
        file: Files.items.properties.name,
        at: Offset,
        end: Type.Optional(Offset),
      }),
      timeoutMs: CHUNK_MS_MAX,
      stallMs: CHUNK_MS_MAX,
    },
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
  readonly #download: Download<FileRange>;
  protected provider: P | null = null;

  constructor(kind: BackupKind<M>, { transport }: { readonly transport: FileTransport }) {
    this.#transport = transport;
    this.#rpcs = defineRpcs(kind);
    this.#rpcs.list.handle(transport, async () => ({
      backups:
        this.provider?.listsForPeers() === true ? (await this.#localSummaries()).slice(0, BACKUPS_MAX) : [],
      // Without this, an agent of 0.6.0 discards what the listing found out about each backup.
      hasFindings: true,
    }));
    this.#download = serveDownloads(transport, this.#rpcs.download, async (range) => {
      if (this.provider === null) throw new AppError("not_found", { what: "a backup location on this host" });
      const { source } = this.provider;
      return { source: (signal) => chunksFrom(source, range, signal) };
    });
  }

  serve(provider: P): Disposable {
    this.provider = provider;
    return { [Symbol.dispose]: () => void (this.provider = null) };
  }

  sourceAt(peer: MemberId): BackupSource {
    const download = this.#download;
    return {
      async *readFile(range, signal) {
        yield* (await download(peer, range, signal)).content;
      },
    };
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
    return listing.then(({ backups }) => backups).catch(() => null);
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
