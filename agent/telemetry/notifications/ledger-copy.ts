import { hash } from "node:crypto";
import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { Loop } from "#agent/lib/clock/loop.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isRegistryStale } from "#shared/issues/rule-types.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { EMPTY_LEDGER, Ledger, mergeLedgers } from "#shared/notifications/ledger.ts";

const FILE = "notifications.json";
const EXCHANGE_TIMEOUT_MS = 3000;
const SAVE_RETRY_MS = 60_000;

const Stored = Type.Object({ cluster: Type.String(), ledger: Ledger });
/** Either side sends its ledger only if the digests differ. */
const Offer = Type.Object({ digest: Type.String(), ledger: Type.Optional(Ledger) });
const EXCHANGE = defineRpc("notifications.exchange", "bulk", {
  request: Offer,
  response: Type.Object({ ...Offer.properties, hasQuorum: Type.Boolean() }),
});

export interface LedgerCopyDeps {
  readonly transport: Pick<Transport, "request" | "onRequest">;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly clock: Clock;
  readonly log: Log;
}

/** This host's copy of the ledger. It is saved in the background, so that a full disk delays no notification. */
export class LedgerCopy implements AsyncDisposable {
  readonly #deps: LedgerCopyDeps;
  readonly #path: string;
  readonly #saver: Loop;
  #ledger = EMPTY_LEDGER;
  #digest = digestOf(EMPTY_LEDGER);
  #savedDigest = this.#digest;
  #loading: Promise<void> | null = null;

  constructor(deps: LedgerCopyDeps, { dataDir }: { readonly dataDir: string }) {
    this.#deps = deps;
    this.#path = join(dataDir, FILE);
    this.#saver = new Loop(deps, () => this.#save(), {
      retryMs: SAVE_RETRY_MS,
      onError: (err) => deps.log.warn({ err }, "failed to save which notifications were sent"),
    });
  }

  get current(): Ledger {
    return this.#ledger;
  }

  start(): void {
    const { transport, registry } = this.#deps;
    this.#saver.start();
    EXCHANGE.handle(transport, async ({ digest, ledger }) => {
      await this.load();
      if (ledger !== undefined) this.replace(mergeLedgers(this.#ledger, ledger));
      return { ...this.#offer(digest), hasQuorum: !isRegistryStale(registry.status()) };
    });
  }

  /** Reads the file once this host knows its cluster. A damaged file only causes repeated notifications. */
  async load(): Promise<void> {
    const cluster = this.#deps.registry.state.cluster?.id;
    if (cluster === undefined) return;
    await (this.#loading ??= this.#read(cluster));
  }

  replace(ledger: Ledger): void {
    if (ledger === this.#ledger) return;
    [this.#ledger, this.#digest] = [ledger, digestOf(ledger)];
    this.#saver.wake();
  }

  /**
   * Merges this copy and another host's. Returns whether that host has a quorum, or null if it does not respond.
   *
   * @param hasChanged Sends the copy without first comparing digests, so that a sender's death seldom loses the change.
   */
  async exchange(
    peer: MemberId,
    signal: AbortSignal,
    hasChanged = false,
  ): Promise<{ readonly hasQuorum: boolean } | null> {
    const offer = async (theirDigest: string) => {
      const options = { timeoutMs: EXCHANGE_TIMEOUT_MS, signal };
      const response = await EXCHANGE.call(this.#deps.transport, peer, this.#offer(theirDigest), options);
      if (response.ledger !== undefined) this.replace(mergeLedgers(this.#ledger, response.ledger));
      return response;
    };
    try {
      const first = await offer(hasChanged ? "" : this.#digest);
      return first.digest === this.#digest ? first : await offer(first.digest);
    } catch (err) {
      this.#deps.log.debug({ err, peer }, "failed to exchange which notifications were sent");
      return null;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#saver[Symbol.asyncDispose]();
    await this.#save().catch(() => undefined);
  }

  #offer(theirDigest: string) {
    return { digest: this.#digest, ...(theirDigest !== this.#digest && { ledger: this.#ledger }) };
  }

  async #read(cluster: string): Promise<void> {
    const stored = tryParseJson(await readFile(this.#path, "utf8").catch(() => ""));
    if (!Value.Check(Stored, stored) || stored.cluster !== cluster) return;
    this.#savedDigest = digestOf(stored.ledger);
    this.replace(mergeLedgers(this.#ledger, stored.ledger));
  }

  async #save(): Promise<void> {
    const [ledger, digest, cluster] = [this.#ledger, this.#digest, this.#deps.registry.state.cluster?.id];
    if (digest === this.#savedDigest || cluster === undefined) return;
    await writeFileAtomic(this.#path, JSON.stringify({ cluster, ledger }), 0o600);
    this.#savedDigest = digest;
  }
}

function digestOf(ledger: Ledger): string {
  return hash("sha256", canonicalJson(ledger));
}
