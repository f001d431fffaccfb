import { Type } from "typebox";

import { defineRpc, peerRefused } from "#agent/lib/rpc.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { LoginKeys, ReencryptedLogins } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { LoginKeyFiles } from "./database-login-key-files.ts";
import { LoginKey } from "./database-login-cipher.ts";
import { requiredKeyIds, reencryptLogins, reencryptSecret } from "./database-node-login-encryption.ts";
import type { EncryptedValue } from "#shared/registry/queries/site-certificates.ts";
import type { ValueCipher } from "#shared/model/workload-values.ts";
import { valueCipher } from "./value-cipher.ts";

const refuseKey = peerRefused(
  "the member sent an invalid or unexpected encryption key for database credentials",
);
const GET_KEY = defineRpc("login-keys.get", "control", {
  request: Type.Object({ id: Type.String() }),
  response: Type.Object({ key: Type.Union([Type.String(), Type.Null()]) }),
  onBadRequest: () => ({ key: null }),
  onBadResponse: refuseKey,
});
const STORE_KEY = defineRpc("login-keys.keep", "control", {
  request: Type.Object({ key: Type.String() }),
  onBadRequest: refuseKey,
});

/** Timeout for exchanging a login encryption key with a member; allows for the member writing a file. */
const REQUEST_TIMEOUT_MS = 5000;
const FETCH_CONCURRENCY = 4;
const INITIAL_BACKOFF_MS = 250;
const BACKOFF_MS_MAX = 30_000;

interface Deps {
  readonly files: LoginKeyFiles;
  readonly transport: Pick<Transport, "self" | "request" | "onRequest" | "connected" | "onPeer">;
  readonly clock: Clock;
  readonly log: Log;
}

type KnownRegistry = Pick<Registry, "state" | "watch">;

/** Distributes login encryption keys: fetches missing keys from other members, and serves keys to members only. */
export class LoginKeyExchange implements LoginKeys, AsyncDisposable {
  readonly #deps: Deps;
  readonly #stop = new AbortController();
  /** IDs of login encryption keys that no live member has. */
  #lost: ReadonlySet<string> = new Set();
  /** IDs of login encryption keys needed for data older than the applied configuration. */
  readonly #requested = new Set<string>();
  #woken = Promise.withResolvers<void>();
  #retries = 0;
  /** A login encryption key generated here that has never been active and was sent only to current members. */
  #pendingKey: LoginKey | null = null;
  #registry: KnownRegistry | null = null;
  #loop: Promise<void> | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  get held(): LoginKeys["held"] {
    return this.#deps.files.keys;
  }

  isLost(id: string): boolean {
    return this.#lost.has(id) && !this.#deps.files.keys.has(id);
  }

  /** Starts fetching and serving login encryption keys. Call once. */
  start(registry: KnownRegistry): void {
    const { transport } = this.#deps;
    this.#registry = registry;
    GET_KEY.handle(transport, ({ id }, from) => {
      this.#requireMember(from);
      return { key: this.#deps.files.keys.get(id)?.secret.toString("base64url") ?? null };
    });
    STORE_KEY.handle(transport, async ({ key }, from) => {
      this.#requireMember(from);
      await this.#add(parseKey(key, from));
      return {};
    });
    this.#loop = this.#run(registry, this.#stop.signal);
  }

  /** Schedules a fetch of a login encryption key that this host lacks. */
  requestKey(id: string): void {
    if (this.#requested.has(id)) return;
    this.#requested.add(id);
    this.#wake();
  }

  async distribute(
    peers: Iterable<MemberId>,
  ): Promise<{ readonly id: string; readonly holders: ReadonlySet<MemberId> }> {
    const { transport, log } = this.#deps;
    const pendingKey = (this.#pendingKey ??= LoginKey.generate());
    const { id, secret } = pendingKey;
    await this.#add(pendingKey);
    const holders = new Set([transport.self]);
    const sendKey = async (peer: MemberId): Promise<void> => {
      try {
        const body = { key: secret.toString("base64url") };
        await STORE_KEY.call(transport, peer, body, { timeoutMs: REQUEST_TIMEOUT_MS });
        holders.add(peer);
      } catch (error) {
        log.warn({ peer, err: error }, "failed to send the login key to a member");
      }
    };
    await Promise.all([...peers].filter((peer) => peer !== transport.self).map(sendKey));
    return { id, holders };
  }

  reencryptSecret(secret: EncryptedValue, id: string): string | null {
    return reencryptSecret(secret, this.#deps.files.keys, id);
  }

  reencrypt(node: RegisteredNode, id: string): ReencryptedLogins {
    return reencryptLogins(node, this.#deps.files.keys, id);
  }

  cipherFor(id: string): ValueCipher {
    const { keys } = this.#deps.files;
    const byId = (one: string): LoginKey | undefined => {
      if (!keys.has(one)) this.requestKey(one);
      return keys.get(one);
    };
    return valueCipher({ active: () => keys.get(id) ?? null, byId });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    this.#woken.resolve();
    await this.#loop;
  }

  /** Retries fetching login encryption keys at once, because one may be missing or a new peer has connected. */
  #wake(): void {
    this.#retries = 0;
    this.#woken.resolve();
  }

  async #run(registry: KnownRegistry, signal: AbortSignal): Promise<void> {
    const { clock, transport } = this.#deps;
    const wake = (): void => this.#wake();
    let isComplete = true;
    using watches = new DisposableStack();
    watches.use(
      registry.watch(["loginKeys"], () => {
        this.#pendingKey = null;
        wake();
      }),
    );
    watches.use(
      registry.watch(["members"], (changes) => {
        // Discard the pending key: the removed member may have received it.
        if (changes?.some(({ op }) => op === "delete") !== false) this.#pendingKey = null;
      }),
    );
    watches.use(
      transport.onPeer(({ type }) => {
        if (type === "up" && !isComplete) wake();
      }),
    );
    while (!signal.aborted) {
      this.#woken = Promise.withResolvers();
      isComplete = await this.#fetchMissing(registry);
      const waitMs = backoffMs(this.#retries, INITIAL_BACKOFF_MS, BACKOFF_MS_MAX);
      this.#retries = isComplete ? 0 : this.#retries + 1;
      await (isComplete ? this.#woken.promise : raceTimeout(clock, waitMs, this.#woken.promise));
    }
  }

  /** Fetches all missing login encryption keys and returns whether all are now present. Never rejects. */
  async #fetchMissing(registry: KnownRegistry): Promise<boolean> {
    const { files } = this.#deps;
    const missing = (): string[] => [...this.#needed()].filter((id) => !files.keys.has(id));
    if (missing().length > 0) await files.read();
    const lost = new Set<string>();
    for (const id of missing()) if (await this.#fetchOrConfirmLost(id, registry)) lost.add(id);
    this.#lost = lost;
    return missing().length === 0;
  }

  /** Queries members until one has the encryption key. Returns true if only failed members could still have it. */
  async #fetchOrConfirmLost(id: string, { state }: KnownRegistry): Promise<boolean> {
    const { files, transport } = this.#deps;
    const others = [...state.members.values()].filter(({ peer }) => peer !== transport.self);
    const connected = new Set(transport.connected());
    const reached = others.filter(({ peer }) => connected.has(peer));
    const lacking = new Set<MemberId>();
    for (let at = 0; at < reached.length && !files.keys.has(id); at += FETCH_CONCURRENCY) {
      const batch = reached.slice(at, at + FETCH_CONCURRENCY);
      await Promise.all(
        batch.map(async ({ peer }) => {
          if (await this.#fetchOrConfirmAbsent(peer, id)) lacking.add(peer);
        }),
      );
    }
    return (
      !files.keys.has(id) && others.every(({ peer, failedAt }) => failedAt !== null || lacking.has(peer))
    );
  }

  /** Fetches a login encryption key from a member. Returns true only if the member confirms that it lacks it. */
  async #fetchOrConfirmAbsent(peer: MemberId, id: string): Promise<boolean> {
    const { transport, log } = this.#deps;
    try {
      const response = await GET_KEY.call(transport, peer, { id }, { timeoutMs: REQUEST_TIMEOUT_MS });
      if (response.key === null) return true;
      const key = parseKey(response.key, peer);
      if (key.id !== id) refuseKey(peer);
      await this.#add(key);
    } catch (error) {
      log.warn({ peer, keyId: id, err: error }, "failed to fetch a login key");
    }
    return false;
  }

  #add(key: LoginKey): Promise<void> {
    return this.#deps.files.add(key, { needed: () => this.#needed() });
  }

  #needed(): ReadonlySet<string> {
    const state = this.#registry?.state;
    return new Set([...(state === undefined ? [] : requiredKeyIds(state)), ...this.#requested]);
  }

  /** Refuses encryption key requests from non-members; a recently removed host may still be connected. */
  #requireMember(peer: MemberId): void {
    if (this.#registry?.state.members.has(peer) !== true) {
      throw new AppError("forbidden", { needs: "be a member of the cluster" });
    }
  }
}

function parseKey(text: string, from: MemberId): LoginKey {
  try {
    return new LoginKey(Buffer.from(text, "base64url"));
  } catch {
    return refuseKey(from);
  }
}
