import { hash, timingSafeEqual } from "node:crypto";
import { readFile } from "node:fs/promises";
import { isIP } from "node:net";

import { WorkQueue } from "#agent/admission/work-queue.ts";
import { RefusedLogins } from "#agent/audit/refused-logins.ts";
import type { Beat, Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/engines.ts";
import type { SocketAddress } from "#agent/ports/listen.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry, RegistryStatus } from "#agent/ports/registry.ts";
import type { LocalSentinel } from "#agent/ports/sentinel.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { SENTINEL_CONNECTIONS_MAX } from "#shared/lib/limits.ts";
import { textOf } from "#shared/lib/text-bytes.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { newsSince, type Told } from "#shared/sentinel/news.ts";
import { PasswordThrottle, type Verdict } from "#shared/sentinel/password-throttle.ts";
import type { SentinelNode } from "#shared/sentinel/sentinel-command.ts";
import { newSession, type Scene } from "#shared/sentinel/session.ts";
import { atPorts } from "#shared/sentinel/at-ports.ts";
import { watchedSets, type WatchedSet } from "#shared/sentinel/watched-sets.ts";
import { Caller } from "./caller.ts";
import { Door, type Certificate } from "./door.ts";
import { ReplicaConditions } from "./replica-conditions.ts";

/** What replica sets, and who takes their writes, are known by. */
const TOPICS: readonly Topic[] = ["configVersions", "masters", "members"];
/** How often it is looked whether this agent still knows a majority. Milliseconds. */
const LOOK_EVERY_MS = 1000;
/** … while there is nothing to tell of; a change of the registry ends that. Milliseconds. */
const REST_MS = 60_000;
/** A copy of the registry older than this is that of an agent which has lost the others. Milliseconds. */
const AGE_MS_MAX = 10_000;
/** One older than this is catching up: what it learns may be over by now. Milliseconds. */
const FRESH_MS_MAX = 3000;

interface Deps {
  readonly registry: Registry;
  readonly membership: Membership;
  readonly reports: EngineReports;
  /** This host. */
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Where other hosts reach this one: an IP address. */
  readonly reachedAt: () => string | null;
}

interface Options {
  readonly listen: readonly SocketAddress[];
  readonly passwordFile: string | null;
}

/**
 * Speaks Sentinel's protocol, so that clients of Redis find who takes writes without knowing of muster. Only while there are replica sets of
 * Redis, and a majority: whoever cannot know who takes writes is silent, and clients ask the next one.
 */
export class Sentinel implements LocalSentinel, AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #door: Door;
  readonly #callers = new Set<Caller>();
  readonly #listeners = new Set<() => void>();
  readonly #stack = new DisposableStack();
  readonly #conditions: ReplicaConditions;
  readonly #throttle = new PasswordThrottle();
  readonly #refusedLogins: RefusedLogins;
  #beat: Beat | null = null;
  /** Whether the registry, or who is alive, has changed since the sets were made of them. */
  #hasChanged = true;
  #passwordDigest: Buffer | null = null;
  #sets: readonly WatchedSet[] = [];
  #told: Told = new Map();
  #nextId = 1;
  #address: string | null = null;
  #isDue = false;
  #turn: Promise<unknown> = Promise.resolve();
  #isStopped = false;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#conditions = new ReplicaConditions(deps);
    this.#refusedLogins = this.#stack.use(new RefusedLogins(deps, { api: "sentinel" }));
    const forCallers = { work: new WorkQueue(deps), scene: (source: string) => this.#sceneFor(source) };
    this.#door = new Door(
      {
        log: deps.log,
        serve: (socket) => {
          const caller = new Caller(forCallers, socket, newSession(this.#nextId));
          this.#nextId += 1;
          this.#callers.add(caller);
          socket.once("close", () => this.#callers.delete(caller));
        },
      },
      {
        listen: options.listen,
        connectionsMax: SENTINEL_CONNECTIONS_MAX,
        missed: "clients of Redis cannot ask here who takes writes; free the port, or set sentinel.listen",
      },
    );
  }

  /** Shows this certificate to clients that speak TLS. */
  secure(certificate: Certificate): void {
    this.#door.secure(certificate);
  }

  async start(): Promise<void> {
    const { registry, membership, clock, log } = this.#deps;
    const { listen, passwordFile } = this.#options;
    if (listen.length === 0) return;
    if (passwordFile !== null) {
      try {
        this.#passwordDigest = hash("sha256", textOf(await readFile(passwordFile)).trim(), "buffer");
      } catch (err) {
        log.error(
          { err },
          "clients of Redis cannot ask here who takes writes: the password for it cannot be read",
        );
        return;
      }
    }
    const look = (): void => {
      this.#hasChanged = true;
      this.#look();
    };
    this.#stack.use(registry.watch(TOPICS, look));
    this.#stack.use(membership.onChange(look));
    this.#beat = this.#stack.use(clock.every(LOOK_EVERY_MS, () => this.#look()));
    look();
  }

  get address(): string | null {
    return this.#address;
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true;
    this.#stack.dispose();
    await this.#turn;
    this.#door.close();
  }

  /** Several changes in a row are one: what is over already is no news. */
  #look(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    this.#turn = this.#turn
      .then(() => new Promise((resolve) => setImmediate(resolve)))
      .then(() => {
        this.#isDue = false;
        return this.#isStopped ? undefined : this.#judge();
      })
      .catch((err: unknown) => this.#deps.log.error({ err }, "clients of Redis are told nothing"));
  }

  async #judge(): Promise<void> {
    const { registry, membership } = this.#deps;
    if (this.#hasChanged) {
      const sets = watchedSets(registry.state, (peer) => membership.isAlive(peer));
      this.#sets = atPorts(sets, registry.state);
    }
    this.#hasChanged = false;
    if (this.#sets.length === 0) this.#beat?.rest(REST_MS);
    else this.#beat?.rouse();
    const status = registry.status();
    if (this.#sets.length === 0 || !knowsMajority(status)) {
      this.#door.close();
      return;
    }
    if (status.ageMs !== null && status.ageMs <= FRESH_MS_MAX) {
      const { news, told } = newsSince(this.#told, this.#sets);
      this.#told = told;
      for (const one of news) for (const caller of this.#callers) caller.tell(one);
    }
    await this.#door.open();
    this.#announce();
  }

  /** Others tell it to their clients. It stays when the port closes for a while. */
  #announce(): void {
    const [place] = this.#door.places;
    if (place === undefined) return;
    const isEverywhere = place.address === "0.0.0.0" || /^[0:]+$/.test(place.address);
    const host = isEverywhere ? this.#deps.reachedAt() : place.address;
    const address = host === null ? null : `${hostInUrl(host)}:${place.port}`;
    if (address === this.#address) return;
    this.#address = address;
    for (const listener of this.#listeners) listener();
  }

  #checkPassword(text: string, expected: Buffer, source: string): Verdict {
    const digest = hash("sha256", text, "buffer");
    const attempt = { source, digest: digest.toString("base64"), isRight: timingSafeEqual(digest, expected) };
    const verdict = this.#throttle.check(attempt, this.#deps.clock.monotonicMs());
    if (verdict !== "right") this.#refusedLogins.add(source);
    return verdict;
  }

  #sceneFor(source: string): Scene {
    const expected = this.#passwordDigest;
    const { registry, membership, self } = this.#deps;
    const { members } = registry.state;
    const others = [...members.values()].flatMap(({ peer, uuid }): SentinelNode[] => {
      const address =
        peer === self || !membership.isAlive(peer) ? undefined : membership.view(peer).report?.sentinel;
      const node = address === undefined ? null : nodeAt(uuid, address);
      return node === null ? [] : [node];
    });
    const [place] = this.#door.places;
    const own = { host: place?.address ?? "", port: String(place?.port ?? 0) };
    return {
      sets: this.#sets,
      self: { id: members.get(self)?.uuid ?? self, ...own },
      others,
      conditionOf: (uuid) => this.#conditions.of(uuid),
      quorum: Math.floor(registry.status().config.voters.length / 2) + 1,
      version: SOFTWARE_VERSION,
      checkPassword: expected === null ? null : (text) => this.#checkPassword(text, expected, source),
    };
  }
}

/** While voters elect a leader nothing can have changed: there, too, a client finds who takes writes. */
function knowsMajority({ quorum, electing, ageMs, halted, quarantined }: RegistryStatus): boolean {
  const isKnown = ageMs !== null && ageMs <= AGE_MS_MAX;
  return (quorum || electing) && isKnown && halted === null && !quarantined;
}

function nodeAt(id: string, address: string): SentinelNode | null {
  const [, host = "", port = ""] = /^\[?([^\]]+)\]?:(\d+)$/.exec(address) ?? [];
  return isIP(host) === 0 ? null : { id, host, port };
}
