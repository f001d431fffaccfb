import { basename } from "node:path";

import type { Database } from "#test/support/databases.ts";

import type { Door, Doorkeeper, SetDoor } from "./doors.ts";
import type { SetPromise } from "./world.ts";
import { pause } from "#test/netns/load.ts";

/** A client's pause after a successful write. */
const PAUSE_MS = 20;
const VAIN_MS = 60;
/** Interval between checks of which recently acknowledged writes have reached a database. */
const LOOK_EVERY_MS = 200;
const LOOKED_FOR_MAX = 400;
/** Time allowed for writes and replicas to recover after all faults are healed. */
const BACK_MS_MAX = 120_000;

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

interface Vain {
  readonly key: string;
  readonly by: string;
  readonly said: string;
}

/** A database with one client per host, in host order. */
export interface Member extends Database {
  readonly uuid: string;
  readonly doors: readonly Door[];
}

/**
 * Generates load on a replica set. A client on each host writes sequential keys to the primary and polls which keys the
 * local database has. All outcomes are recorded.
 */
export class UsedSet implements AsyncDisposable {
  readonly members: readonly Member[];
  readonly acknowledged: Acknowledged[] = [];
  readonly refused: Vain[] = [];
  readonly unknown: Vain[] = [];
  readonly #keeper: Doorkeeper;
  readonly #tell: (text: string) => void;
  /** The replica set's configured durability mode. */
  readonly promise: SetPromise;
  /** One proxy-port client per host. If empty, clients write directly to the databases. */
  readonly #ports: readonly SetDoor[];
  #isFilled = false;
  readonly #over = new AbortController();
  #work: Promise<unknown> = Promise.resolve();

  /** @param record Receives events that help to diagnose a failure. */
  constructor(
    keeper: Doorkeeper,
    members: readonly Member[],
    {
      tell,
      promise,
      ports = [],
    }: {
      readonly tell: (text: string) => void;
      readonly promise: SetPromise;
      readonly ports?: readonly SetDoor[];
    },
  ) {
    this.#keeper = keeper;
    this.members = members;
    this.#tell = tell;
    this.promise = promise;
    this.#ports = ports;
  }

  /** Starts the clients once the first primary accepts writes and the durability mode is in effect. */
  async start(keepsPromise: () => Promise<boolean>): Promise<void> {
    const [master] = this.members as [Member];
    let said = "";
    const isReady = async (): Promise<boolean> => {
      const told = await this.#keeper.prepare(master.doors[0] as Door);
      if (told.type !== "done") said = told.said;
      return told.type === "done";
    };
    await within("the set begins", isReady, () => said);
    await within("the set keeps its promise", keepsPromise);
    const write = (host: number): Promise<void> => {
      const port = this.#ports[host];
      return port === undefined ? this.#write(host) : this.#writeTo(port, host);
    };
    this.#work = Promise.all(this.members.flatMap((_, host) => [write(host), this.#look(host)]));
    await this.untilMore(20);
  }

  /** The database that accepted the latest write. */
  get master(): Member {
    const last = this.acknowledged.at(-1)?.by;
    return this.members.find(({ name }) => name === last) ?? (this.members[0] as Member);
  }

  async untilMore(count: number): Promise<void> {
    const enough = this.acknowledged.length + count;
    await within("writes go on", async () => this.acknowledged.length >= enough);
  }

  /** Writes large values to the primary until it rejects one. The consistency check ignores these values. */
  async fillMemory(): Promise<void> {
    this.#isFilled = true;
    const { doors, name } = this.master;
    const door = this.#ports[0] ?? (doors[0] as Door);
    for (let n = 0; n < FILLERS_MAX; n += 1) {
      const told = await door.write(`${FILLER}${n}`, "x".repeat(FILLER_BYTES));
      if (told.type === "done") continue;
      this.#tell(`${name} takes no large value after ${n}: ${told.said}`);
      return;
    }
  }

  /** Deletes the memory-filling values from the current primary. */
  async freeMemory(): Promise<void> {
    if (!this.#isFilled) return;
    const keys = Array.from({ length: FILLERS_MAX }, (_, n) => `${FILLER}${n}`);
    const isFree = async (): Promise<boolean> => {
      const ways = this.members.map(({ doors }, host) => this.#ports[host] ?? (doors[0] as Door));
      const told = await Promise.all(ways.map((way) => way.remove(keys)));
      return told.some(({ type }) => type === "done");
    };
    await within("memory is freed", isFree);
  }

  /** Stops writing, waits until all databases hold the same data, and returns that data. */
  async settle(): Promise<ReadonlyMap<string, string>> {
    await this[Symbol.asyncDispose]();
    let common: ReadonlyMap<string, string> = new Map();
    let differences = "";
    const isEqual = async (): Promise<boolean> => {
      const copies = await Promise.all(this.members.map(({ doors }, host) => (doors[host] as Door).all()));
      const missing = copies.flatMap((copy, at) =>
        copy.type === "done" ? [] : [`${this.members[at]?.name}: ${copy.said}`],
      );
      const maps = copies.flatMap((copy) =>
        copy.type === "done" ? [new Map(copy.value.filter(([key]) => !key.startsWith(FILLER)))] : [],
      );
      [common = common] = maps;
      differences = [...missing, ...this.#differences(maps)].join("; ");
      return differences === "";
    };
    await within("all databases have the same data", isEqual, () => differences);
    return common;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#over.abort();
    await this.#work;
  }

  #differences(maps: readonly ReadonlyMap<string, string>[]): readonly string[] {
    const [first = new Map<string, string>(), ...others] = maps;
    return others.flatMap((other, at) => {
      const here = [...first].filter(([key, value]) => other.get(key) !== value).map(([key]) => key);
      const there = [...other.keys()].filter((key) => !first.has(key));
      if (here.length + there.length === 0) return [];
      const [one, two] = [this.members[0]?.name, this.members[at + 1]?.name];
      return [`${one} has ${some(here)} that ${two} has not, which has ${some(there)}`];
    });
  }

  async #write(host: number): Promise<void> {
    const name = (this.members[host] as Member).host.name;
    let at = 0;
    let known: string | null = null;
    const told = new Map<string, string>();
    for (let n = 0; !this.#over.signal.aborted; n += 1) {
      const member = this.members[at % this.members.length] as Member;
      const door = member.doors[host] as Door;
      // Like a real failover-aware client, check a database's role before first writing to it.
      if (known !== member.name) {
        const role = await door.isMaster();
        if (role.type !== "done" || !role.value) {
          at += 1;
          await pause(VAIN_MS);
          continue;
        }
      }
      const key = `${name} ${n}`;
      const fromMs = Date.now();
      const answer = await door.write(key, key);
      if (answer.type === "done") {
        this.acknowledged.push({ key, by: member.name, fromMs, toMs: Date.now(), seenAt: new Map() });
        if (known !== member.name) this.#tell(`${name} writes to ${member.name}, first ${key}`);
        known = member.name;
        told.clear();
        await pause(PAUSE_MS);
        continue;
      }
      const { type, said } = answer;
      if (told.get(member.name) !== said)
        this.#tell(`${name} cannot write ${key} to ${member.name}: ${said}`);
      told.set(member.name, said);
      known = null;
      at += 1;
      if (type !== "away") this[type].push({ key, by: member.name, said });
      await pause(VAIN_MS);
    }
  }

  async #writeTo(port: SetDoor, host: number): Promise<void> {
    const name = (this.members[host] as Member).host.name;
    let known = "";
    for (let n = 0; !this.#over.signal.aborted; n += 1) {
      const key = `${name} ${n}`;
      const fromMs = Date.now();
      const answer = await port.write(key, key);
      if (answer.type === "done") {
        const by = basename(answer.value);
        this.acknowledged.push({ key, by, fromMs, toMs: Date.now(), seenAt: new Map() });
        if (known !== by) this.#tell(`${name} writes to ${by}, first ${key}`);
        known = by;
        await pause(PAUSE_MS);
        continue;
      }
      const { type, said } = answer;
      if (known !== said) this.#tell(`${name} cannot write ${key}: ${said}`);
      known = said;
      if (type !== "away") this[type].push({ key, by: "the port of the set", said });
      await pause(VAIN_MS);
    }
  }

  async #look(host: number): Promise<void> {
    const { name, doors } = this.members[host] as Member;
    while (!this.#over.signal.aborted) {
      const unseen = this.acknowledged
        .slice(-LOOKED_FOR_MAX)
        .filter(({ by, seenAt }) => by !== name && !seenAt.has(name));
      if (unseen.length > 0) {
        const told = await (doors[host] as Door).has(unseen.map(({ key }) => key));
        const has = new Set(told.type === "done" ? told.value : []);
        for (const { key, seenAt } of unseen) if (has.has(key)) seenAt.set(name, Date.now());
      }
      await pause(LOOK_EVERY_MS);
    }
  }
}

function some(keys: readonly string[]): string {
  return keys.length <= 3 ? `[${keys.join(", ")}]` : `${keys.length} keys from ${keys[0]} to ${keys.at(-1)}`;
}

async function within(what: string, holds: () => Promise<boolean>, why = () => ""): Promise<void> {
  const lateMs = performance.now() + BACK_MS_MAX;
  while (!(await holds())) {
    if (performance.now() > lateMs) throw new Error(`not within ${BACK_MS_MAX / 1000} s: ${what} ${why()}`);
    await pause(50);
  }
}
