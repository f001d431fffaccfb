import { mkdir, readdir, readFile, rm, stat } from "node:fs/promises";
import { join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { outputLogPath } from "#agent/host/supervision/output-log.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import {
  KEPT_OUTPUTS_LISTED_MAX,
  KeptOutput,
  matchesQuery,
  type KeptOutputQuery,
} from "#shared/model/kept-output.ts";
import {
  excessOutputs,
  expiredOutputs,
  outputOwnerOf,
  ownerExists,
} from "#shared/registry/queries/kept-outputs.ts";
import { hasVolumes } from "#shared/registry/queries/instance-volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { copyOutput, type OutputLocation } from "./workload-output.ts";

const EXPIRY_INTERVAL_MS = 60_000;
const QUORUM_TIMEOUT_MS = 5000;
const ABOUT_FILE = "about.json";

const Entry = Type.Object({
  about: KeptOutput,
  origin: Type.Object({ inode: Type.Number(), offset: Type.Integer() }),
});
type Entry = Readonly<Static<typeof Entry>>;

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier" | "watch">;
  readonly self: MemberId;
  readonly privileged: () => Promise<Privileged | null>;
  readonly clock: Clock;
  readonly log: Log;
}

export function instanceOutputIn(parent: string, uuid: string): OutputLocation {
  return { directory: join(parent, uuid), unit: `instance-${uuid}` };
}

/** Keeps the end of the output of instances that this host no longer runs, in one directory each. */
export class KeptOutputs implements Disposable {
  readonly #deps: Deps;
  readonly #instances: string;
  readonly #directory: string;
  readonly #entries = new Map<string, Entry>();
  readonly #loop: Loop;
  #watch: Disposable | null = null;
  /** Changes of the files take turns. */
  #changes: Promise<unknown> = Promise.resolve();

  constructor(deps: Deps, { dataDir }: { readonly dataDir: string }) {
    this.#deps = deps;
    this.#instances = join(dataDir, "instances");
    this.#directory = join(dataDir, "kept-output");
    this.#loop = new Loop(deps, () => this.expire(), {
      everyMs: EXPIRY_INTERVAL_MS,
      onError: (err) => deps.log.debug({ err }, "failed to erase the expired output of removed instances"),
    });
  }

  /** Loads what earlier runs have kept, and removes what they have left unfinished. */
  async start(): Promise<void> {
    for (const uuid of await readdir(this.#directory).catch(() => []))
      try {
        const text = await readFile(join(this.#directory, uuid, ABOUT_FILE), "utf8");
        this.#entries.set(uuid, Value.Parse(Entry, JSON.parse(text)));
      } catch {
        await this.#erase([{ uuid }]).catch(() => undefined);
      }
    this.#loop.start();
    this.#watch = this.#deps.registry.watch(["releases"], (changes) => {
      for (const { id } of changes ?? []) this.#keepIfCulprit(id);
    });
  }

  /** An instance with volumes outlasts its failed release, and the former release's output would bury the cause. */
  #keepIfCulprit(release: string): void {
    const { registry, self } = this.#deps;
    const { releases, instances } = registry.state;
    const instance = instances.get(releases.get(release)?.failedInstance?.uuid ?? "");
    if (instance !== undefined && instance.host === self && hasVolumes(instance)) void this.keep(instance);
  }

  [Symbol.dispose](): void {
    this.#watch?.[Symbol.dispose]();
    this.#loop[Symbol.dispose]();
  }

  /** Copies an instance's output. Idempotent. Never rejects: a full disk must not prevent a deletion. */
  async keep(instance: Instance): Promise<void> {
    const { registry, privileged, clock, log } = this.#deps;
    const { uuid, name, installed, createdAt, deleting } = instance;
    const owner = outputOwnerOf(registry.state, instance);
    const source = instanceOutputIn(this.#instances, uuid);
    if (owner === null || (owner.id === uuid && deleting)) return;
    const hasSeenOwner = ownerExists(registry.state, owner);
    try {
      // The instance has never started here, or an earlier attempt has removed its directory.
      if ((await stat(source.directory).catch(() => null)) === null) return;
      const { data, origin } = await copyOutput(source, await privileged());
      const keptAt = clock.now();
      const about = { uuid, name, owner, hasSeenOwner, installed, createdAt, keptAt, bytes: data.length };
      await this.#inTurn(async () => {
        await mkdir(join(this.#directory, uuid), { recursive: true, mode: 0o700 });
        await writeFileAtomic(outputLogPath(join(this.#directory, uuid)), data, 0o600);
        await this.#save({ about, origin });
        await this.#erase(excessOutputs(registry.state, this.#all(), keptAt));
      });
    } catch (err) {
      log.warn({ err, instance: uuid }, "failed to keep the output of an instance");
    }
  }

  list(query: KeptOutputQuery): KeptOutput[] {
    return this.#all()
      .filter((one) => matchesQuery(one, query))
      .toSorted((a, b) => a.keptAt - b.keptAt)
      .slice(-KEPT_OUTPUTS_LISTED_MAX);
  }

  locationOf(uuid: string): OutputLocation | null {
    const origin = this.#entries.get(uuid)?.origin;
    return origin === undefined ? null : { ...instanceOutputIn(this.#directory, uuid), origin };
  }

  /** Erases what has expired. Rejects without a quorum, since a stale registry may lack an owner. */
  async expire(): Promise<void> {
    const { registry, clock } = this.#deps;
    const expired = () => expiredOutputs(registry.state, this.#all(), clock.now());
    if (this.#entries.size === 0) return;
    await this.#inTurn(async () => {
      for (const { about, origin } of this.#entries.values())
        if (!about.hasSeenOwner && ownerExists(registry.state, about.owner))
          await this.#save({ about: { ...about, hasSeenOwner: true }, origin });
    });
    if (expired().length === 0) return;
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS }).catch((error: unknown) => {
      if (!isKind(error, "not_in_cluster") || registry.state.cluster !== null) throw error;
    });
    await this.#inTurn(() => this.#erase(expired()));
  }

  #all(): KeptOutput[] {
    return [...this.#entries.values()].map(({ about }) => about);
  }

  async #save(entry: Entry): Promise<void> {
    const { uuid } = entry.about;
    await writeFileAtomic(join(this.#directory, uuid, ABOUT_FILE), JSON.stringify(entry), 0o600);
    this.#entries.set(uuid, entry);
  }

  async #erase(outputs: readonly Pick<KeptOutput, "uuid">[]): Promise<void> {
    for (const { uuid } of outputs) {
      await rm(join(this.#directory, uuid), { recursive: true, force: true });
      this.#entries.delete(uuid);
    }
  }

  #inTurn(change: () => Promise<void>): Promise<void> {
    const done = this.#changes.then(change);
    this.#changes = done.catch(() => undefined);
    return done;
  }
}
