import { hash, timingSafeEqual } from "node:crypto";
import { readFile } from "node:fs/promises";
import { isIP } from "node:net";

import { Loop } from "#agent/lib/clock/loop.ts";
import { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";
import { RefusedLogins } from "#agent/telemetry/audit/refused-logins.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry, RegistryStatus } from "#agent/ports/registry.ts";
import type { LocalSentinel } from "#agent/ports/sentinel.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { SENTINEL_CONNECTIONS_MAX } from "#shared/lib/limits.ts";
import { decodeTextFile } from "#shared/lib/decode-text.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { eventsSince, type PublishedSets } from "#shared/databases/discovery/sentinel-events.ts";
import { PasswordThrottle, type Verdict } from "#shared/databases/discovery/password-throttle.ts";
import type { SentinelNode } from "#shared/databases/discovery/sentinel-command.ts";
import { newSession, type SentinelContext } from "#shared/databases/discovery/sentinel-session.ts";
import { withProxyPorts } from "#shared/databases/discovery/proxy-addresses.ts";
import { advertisedSets, type AdvertisedSet } from "#shared/databases/discovery/advertised-sets.ts";
import { SentinelConnection } from "./sentinel-connection.ts";
import { DiscoveryListener, type Certificate } from "./tcp-listener.ts";
import { ReplicaStatusCache } from "./replica-status-cache.ts";

const TOPICS: readonly Topic[] = ["configVersions", "masters", "members"];
const QUORUM_CHECK_INTERVAL_MS = 1000;
/** The Sentinel's reconcile interval while there are no Redis replica sets. A registry change wakes it earlier. */
const IDLE_INTERVAL_MS = 60_000;
/** If the local registry is staler than this, the agent is considered cut off from the cluster. */
const AGE_MS_MAX = 10_000;
/** A local registry staler than this is still catching up, so its changes cause no Sentinel events. */
const FRESH_MS_MAX = 3000;

interface Deps {
  readonly registry: Registry;
  readonly membership: Membership;
  readonly reports: EngineReports;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the IP address at which other hosts reach this host. */
  readonly reachedAt: () => string | null;
}

interface Options {
  readonly listen: readonly SocketAddress[];
  readonly passwordFile: string | null;
}

/**
 * Implements the Redis Sentinel protocol, so that unmodified clients can find the primary. Listens only while there are
 * Redis replica sets and a quorum; otherwise clients move on to the next Sentinel.
 */
export class Sentinel implements LocalSentinel, AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #listener: DiscoveryListener;
  readonly #connections = new Set<SentinelConnection>();
  readonly #changeListeners = new Set<() => void>();
  readonly #stack = new DisposableStack();
  readonly #replicaStatuses: ReplicaStatusCache;
  readonly #throttle = new PasswordThrottle();
  readonly #refusedLogins: RefusedLogins;
  readonly #loop: Loop;
  /** Whether the registry or host liveness has changed since the advertised replica sets were computed. */
  #hasChanged = true;
  #passwordDigest: Buffer | null = null;
  #sets: readonly AdvertisedSet[] = [];
  #published: PublishedSets = new Map();
  #nextId = 1;
  #address: string | null = null;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#loop = new Loop(deps, (signal) => this.#reconcileInTurn(signal), {
      everyMs: QUORUM_CHECK_INTERVAL_MS,
      onError: (err) => deps.log.error({ err }, "failed to update sentinel state"),
    });
    this.#options = options;
    this.#replicaStatuses = new ReplicaStatusCache(deps);
    this.#refusedLogins = this.#stack.use(new RefusedLogins(deps, { api: "sentinel" }));
    const connectionDeps = {
      work: new WorkQueue(deps),
      clusterView: (source: string) => this.#contextFor(source),
    };
    this.#listener = new DiscoveryListener(
      {
        log: deps.log,
        serve: (socket) => {
          const connection = new SentinelConnection(connectionDeps, socket, newSession(this.#nextId));
          this.#nextId += 1;
          this.#connections.add(connection);
          socket.once("close", () => this.#connections.delete(connection));
        },
      },
      {
        listen: options.listen,
        connectionsMax: SENTINEL_CONNECTIONS_MAX,
        bindFailureMessage: "cannot listen for Redis Sentinel clients; free the port, or set sentinel.listen",
      },
    );
  }

  secure(certificate: Certificate): void {
    this.#listener.secure(certificate);
  }

  async start(): Promise<void> {
    const { registry, membership } = this.#deps;
    await this.configure(this.#options);
    const invalidate = (): void => {
      this.#hasChanged = true;
      this.#loop.wake();
    };
    this.#stack.use(registry.watch(TOPICS, invalidate));
    this.#stack.use(membership.onChange(invalidate));
    this.#stack.use(this.#loop).start();
    invalidate();
  }

  /** Applies new options. Clients are disconnected, so that none stays logged in with an old password. */
  async configure({ listen, passwordFile }: Options): Promise<void> {
    const apply = async (): Promise<void> => {
      this.#listener.close();
      try {
        const password = passwordFile === null ? null : decodeTextFile(await readFile(passwordFile)).trim();
        this.#passwordDigest = password === null ? null : hash("sha256", password, "buffer");
        await this.#listener.moveTo(listen);
      } catch (err) {
        this.#deps.log.error({ err }, "sentinel disabled: cannot read its password file");
        await this.#listener.moveTo([]);
      }
      this.#setAddress(null);
      this.#loop.wake();
    };
    await (this.#queue = this.#queue.then(apply));
  }

  get address(): string | null {
    return this.#address;
  }

  onChange(listener: () => void): Disposable {
    this.#changeListeners.add(listener);
    return { [Symbol.dispose]: () => void this.#changeListeners.delete(listener) };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stack.dispose();
    await this.#queue;
    this.#listener.close();
  }

  /** Coalesces consecutive cluster changes, so that the Sentinel does not publish superseded states. */
  async #reconcileInTurn(stopped: AbortSignal): Promise<void> {
    const turn = this.#queue
      .then(() => new Promise((resolve) => setImmediate(resolve)))
      .then(() => (stopped.aborted ? undefined : this.#reconcile()));
    this.#queue = turn.catch(() => undefined);
    await turn;
  }

  async #reconcile(): Promise<void> {
    const { registry, membership } = this.#deps;
    if (this.#hasChanged) {
      const sets = advertisedSets(registry.state, (peer) => membership.isAlive(peer));
      this.#sets = withProxyPorts(sets, registry.state);
    }
    this.#hasChanged = false;
    if (this.#sets.length === 0) this.#loop.pause(IDLE_INTERVAL_MS);
    else this.#loop.resume();
    const status = registry.status();
    if (this.#sets.length === 0 || !hasRecentQuorum(status)) {
      this.#listener.close();
      return;
    }
    if (status.ageMs !== null && status.ageMs <= FRESH_MS_MAX) {
      const { events, published } = eventsSince(this.#published, this.#sets);
      this.#published = published;
      for (const one of events) for (const connection of this.#connections) connection.publish(one);
    }
    await this.#listener.open();
    this.#announce();
  }

  /** Publishes this Sentinel's address for other agents to list. It stays published while the port is closed. */
  #announce(): void {
    const [bound] = this.#listener.addresses;
    if (bound === undefined) return;
    const isWildcard = bound.address === "0.0.0.0" || /^[0:]+$/.test(bound.address);
    const host = isWildcard ? this.#deps.reachedAt() : bound.address;
    this.#setAddress(host === null ? null : `${hostInUrl(host)}:${bound.port}`);
  }

  #setAddress(address: string | null): void {
    if (address === this.#address) return;
    this.#address = address;
    for (const listener of this.#changeListeners) listener();
  }

  #checkPassword(text: string, expected: Buffer, source: string): Verdict {
    const digest = hash("sha256", text, "buffer");
    const attempt = { source, digest: digest.toString("base64"), isRight: timingSafeEqual(digest, expected) };
    const verdict = this.#throttle.check(attempt, this.#deps.clock.monotonicMs());
    if (verdict !== "right") this.#refusedLogins.add(source);
    return verdict;
  }

  #contextFor(source: string): SentinelContext {
    const expected = this.#passwordDigest;
    const { registry, membership, self } = this.#deps;
    const { members } = registry.state;
    const others = [...members.values()].flatMap(({ peer, uuid }): SentinelNode[] => {
      const address =
        peer === self || !membership.isAlive(peer) ? undefined : membership.view(peer).report?.sentinel;
      const node = address === undefined ? null : nodeAt(uuid, address);
      return node === null ? [] : [node];
    });
    const [bound] = this.#listener.addresses;
    const own = { host: bound?.address ?? "", port: String(bound?.port ?? 0) };
    return {
      sets: this.#sets,
      self: { id: members.get(self)?.uuid ?? self, ...own },
      others,
      conditionOf: (uuid) => this.#replicaStatuses.of(uuid),
      quorum: Math.floor(registry.status().config.voters.length / 2) + 1,
      version: SOFTWARE_VERSION,
      checkPassword: expected === null ? null : (text) => this.#checkPassword(text, expected, source),
    };
  }
}

/** A leader election counts as having a quorum, because no primary can change during it. */
function hasRecentQuorum({ quorum, electing, ageMs, halted, quarantined }: RegistryStatus): boolean {
  const isRecent = ageMs !== null && ageMs <= AGE_MS_MAX;
  return (quorum || electing) && isRecent && halted === null && !quarantined;
}

function nodeAt(id: string, address: string): SentinelNode | null {
  const [, host = "", port = ""] = /^\[?([^\]]+)\]?:(\d+)$/.exec(address) ?? [];
  return isIP(host) === 0 ? null : { id, host, port };
}
