import { basename } from "node:path";

import type { DatabaseClient, ClientFactory, ProxyClient } from "./clients.ts";
import type { DurabilityMode } from "./harness.ts";
import { pause } from "#test/faults/netns/load-generator.ts";
import type { TrialDatabase } from "./trial-engines.ts";

/** A client's pause after a successful write. */
const PAUSE_MS = 20;
const RETRY_PAUSE_MS = 60;
/** Interval between checks of which recently acknowledged writes have reached a database. */
const POLL_INTERVAL_MS = 200;
const POLLED_WRITES_MAX = 400;
/** Time allowed for writes and replicas to recover after all faults are healed. */
const RECOVERY_TIMEOUT_MS = 120_000;

/** Key prefix of the large values that fill a primary's memory. */
const FILLER = "filler ";
const FILLER_BYTES = 200_000;
const FILLERS_MAX = 300;

export interface Acknowledged {
  readonly key: string;
  /** Name of the database that accepted the write. */
  readonly by: string;
  readonly fromMs: number;
  readonly toMs: number;
  /** Time at which the write was first read on each other database. */
  readonly seenAt: Map<string, number>;
}

interface FailedWrite {
  readonly key: string;
  readonly by: string;
  readonly message: string;
}

/** A database with one client per host, in host order. */
export interface Member extends TrialDatabase {
  readonly uuid: string;
  readonly clients: readonly DatabaseClient[];
}

/**
 * Generates load on a replica set. A client on each host writes sequential keys to the primary and polls which keys the
 * local database has. All outcomes are recorded.
 */
export class ReplicaSetLoad implements AsyncDisposable {
  readonly members: readonly Member[];
  readonly acknowledged: Acknowledged[] = [];
  readonly refused: FailedWrite[] = [];
  readonly unknown: FailedWrite[] = [];
  readonly #clientFactory: ClientFactory;
  readonly #record: (text: string) => void;
  /** The replica set's configured durability mode. */
  readonly promise: DurabilityMode;
  /** One proxy-port client per host. If empty, clients write directly to the databases. */
  readonly #ports: readonly ProxyClient[];
  #isFilled = false;
  readonly #abort = new AbortController();
  #work: Promise<unknown> = Promise.resolve();

  /** @param record Receives events that help to diagnose a failure. */
  constructor(
    clientFactory: ClientFactory,
    members: readonly Member[],
    {
      record,
      promise: durability,
      ports = [],
    }: {
      readonly record: (text: string) => void;
      readonly promise: DurabilityMode;
      readonly ports?: readonly ProxyClient[];
    },
  ) {
    this.#clientFactory = clientFactory;
    this.members = members;
    this.#record = record;
    this.promise = durability;
    this.#ports = ports;
  }

  /** Starts the clients once the first primary accepts writes and the durability mode is in effect. */
  async start(meetsDurability: () => Promise<boolean>): Promise<void> {
    let message = "";
    const isReady = async (): Promise<boolean> => {
      const clients = this.members.map(({ clients: [client] }) => client as DatabaseClient);
      const roles = await Promise.all(clients.map((client) => client.isPrimary()));
      const at = roles.findIndex((role) => role.type === "done" && role.value);
      const result = await this.#clientFactory.prepare(clients[Math.max(0, at)] as DatabaseClient);
      if (result.type !== "done") message = result.message;
      return result.type === "done";
    };
    await waitUntil("the set begins", isReady, () => message);
    await waitUntil("the set keeps its promise", meetsDurability);
    const write = (host: number): Promise<void> => {
      const port = this.#ports[host];
      return port === undefined ? this.#write(host) : this.#writeTo(port, host);
    };
    this.#work = Promise.all(this.members.flatMap((_, host) => [write(host), this.#pollReplication(host)]));
    await this.untilMore(20);
  }

  /** The database that accepted the latest write. */
  get master(): Member {
    const last = this.acknowledged.at(-1)?.by;
    return this.members.find(({ name }) => name === last) ?? (this.members[0] as Member);
  }

  async untilMore(count: number): Promise<void> {
    const enough = this.acknowledged.length + count;
    await waitUntil("writes go on", async () => this.acknowledged.length >= enough);
  }

  /** Writes large values to the primary until it rejects one. The consistency check ignores these values. */
  async fillMemory(): Promise<void> {
    this.#isFilled = true;
    const { clients, name } = this.master;
    const client = this.#ports[0] ?? (clients[0] as DatabaseClient);
    for (let n = 0; n < FILLERS_MAX; n += 1) {
      const result = await client.write(`${FILLER}${n}`, "x".repeat(FILLER_BYTES));
      if (result.type === "done") continue;
      this.#record(`${name} takes no large value after ${n}: ${result.message}`);
      return;
    }
  }

  /** Deletes the memory-filling values from the current primary. */
  async freeMemory(): Promise<void> {
    if (!this.#isFilled) return;
    const keys = Array.from({ length: FILLERS_MAX }, (_, n) => `${FILLER}${n}`);
    const isFree = async (): Promise<boolean> => {
      const ways = this.members.map(
        ({ clients }, host) => this.#ports[host] ?? (clients[0] as DatabaseClient),
      );
      const result = await Promise.all(ways.map((way) => way.remove(keys)));
      return result.some(({ type }) => type === "done");
    };
    await waitUntil("memory is freed", isFree);
  }

  /** Stops writing, waits until all databases hold the same data, and returns that data. */
  async settle(): Promise<ReadonlyMap<string, string>> {
    await this[Symbol.asyncDispose]();
    let common: ReadonlyMap<string, string> = new Map();
    let differences = "";
    const isEqual = async (): Promise<boolean> => {
      const replicas = await Promise.all(
        this.members.map(({ clients }, host) => (clients[host] as DatabaseClient).all()),
      );
      const missing = replicas.flatMap((copy, at) =>
        copy.type === "done" ? [] : [`${this.members[at]?.name}: ${copy.message}`],
      );
      const maps = replicas.flatMap((copy) =>
        copy.type === "done" ? [new Map(copy.value.filter(([key]) => !key.startsWith(FILLER)))] : [],
      );
      [common = common] = maps;
      differences = [...missing, ...this.#differences(maps)].join("; ");
      return differences === "";
    };
    await waitUntil("all databases have the same data", isEqual, () => differences);
    return common;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#abort.abort();
    await this.#work;
  }

  #differences(maps: readonly ReadonlyMap<string, string>[]): readonly string[] {
    const [first = new Map<string, string>(), ...others] = maps;
    return others.flatMap((other, at) => {
      const here = [...first].filter(([key, value]) => other.get(key) !== value).map(([key]) => key);
      const there = [...other.keys()].filter((key) => !first.has(key));
      if (here.length + there.length === 0) return [];
      const [one, two] = [this.members[0]?.name, this.members[at + 1]?.name];
      return [`${one} has ${summarizeKeys(here)} that ${two} has not, which has ${summarizeKeys(there)}`];
    });
  }

  async #write(host: number): Promise<void> {
    const name = (this.members[host] as Member).host.name;
    let at = 0;
    let known: string | null = null;
    const lastErrors = new Map<string, string>();
    for (let n = 0; !this.#abort.signal.aborted; n += 1) {
      const member = this.members[at % this.members.length] as Member;
      const client = member.clients[host] as DatabaseClient;
      // Like a real failover-aware client, check a database's role before first writing to it.
      if (known !== member.name) {
        const role = await client.isPrimary();
        if (role.type !== "done" || !role.value) {
          at += 1;
          await pause(RETRY_PAUSE_MS);
          continue;
        }
      }
      const key = `${name} ${n}`;
      const fromMs = Date.now();
      const response = await client.write(key, key);
      if (response.type === "done") {
        this.acknowledged.push({ key, by: member.name, fromMs, toMs: Date.now(), seenAt: new Map() });
        if (known !== member.name) this.#record(`${name} writes to ${member.name}, first ${key}`);
        known = member.name;
        lastErrors.clear();
        await pause(PAUSE_MS);
        continue;
      }
      const { type, message } = response;
      if (lastErrors.get(member.name) !== message)
        this.#record(`${name} cannot write ${key} to ${member.name}: ${message}`);
      lastErrors.set(member.name, message);
      known = null;
      at += 1;
      if (type !== "away") this[type].push({ key, by: member.name, message });
      await pause(RETRY_PAUSE_MS);
    }
  }

  async #writeTo(port: ProxyClient, host: number): Promise<void> {
    const name = (this.members[host] as Member).host.name;
    let known = "";
    for (let n = 0; !this.#abort.signal.aborted; n += 1) {
      const key = `${name} ${n}`;
      const fromMs = Date.now();
      const response = await port.write(key, key);
      if (response.type === "done") {
        const by = basename(response.value);
        this.acknowledged.push({ key, by, fromMs, toMs: Date.now(), seenAt: new Map() });
        if (known !== by) this.#record(`${name} writes to ${by}, first ${key}`);
        known = by;
        await pause(PAUSE_MS);
        continue;
      }
      const { type, message } = response;
      if (known !== message) this.#record(`${name} cannot write ${key}: ${message}`);
      known = message;
      if (type !== "away") this[type].push({ key, by: "the port of the set", message });
      await pause(RETRY_PAUSE_MS);
    }
  }

  async #pollReplication(host: number): Promise<void> {
    const { name, clients } = this.members[host] as Member;
    while (!this.#abort.signal.aborted) {
      const unseen = this.acknowledged
        .slice(-POLLED_WRITES_MAX)
        .filter(({ by, seenAt }) => by !== name && !seenAt.has(name));
      if (unseen.length > 0) {
        const result = await (clients[host] as DatabaseClient).has(unseen.map(({ key }) => key));
        const has = new Set(result.type === "done" ? result.value : []);
        for (const { key, seenAt } of unseen) if (has.has(key)) seenAt.set(name, Date.now());
      }
      await pause(POLL_INTERVAL_MS);
    }
  }
}

function summarizeKeys(keys: readonly string[]): string {
  return keys.length <= 3 ? `[${keys.join(", ")}]` : `${keys.length} keys from ${keys[0]} to ${keys.at(-1)}`;
}

async function waitUntil(what: string, holds: () => Promise<boolean>, why = () => ""): Promise<void> {
  const deadlineMs = performance.now() + RECOVERY_TIMEOUT_MS;
  while (!(await holds())) {
    if (performance.now() > deadlineMs)
      throw new Error(`not within ${RECOVERY_TIMEOUT_MS / 1000} s: ${what} ${why()}`);
    await pause(50);
  }
}
