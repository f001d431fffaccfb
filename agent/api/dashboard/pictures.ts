import type { ServerResponse } from "node:http";

import { hostRows } from "#agent/api/native/issues.ts";
import { viewOf } from "#agent/api/native/views.ts";
import type { Principal, Queries } from "#agent/api/ports.ts";
import { Gathering } from "#agent/clock/gathering.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Issues } from "#agent/ports/issues.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Picture } from "#shared/contract/dashboard.ts";
import { ISSUES_TOLD_MAX } from "#shared/lib/limits.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import { TOPICS } from "#shared/registry/tables.ts";

/** Nobody announces who leads, or that a time has run out: that is looked at so often. Milliseconds. */
const LOOK_MS = 1000;
/** Every so many looks, readers hear that the stream is alive. */
const LOOKS_PER_BEAT = 5;
/** Changes are gathered for so long, and longer the larger the picture is. Milliseconds. */
const GATHER_MS = 100;
const GATHER_MS_PER_HOST = 3;

export interface PictureDeps {
  readonly queries: Queries;
  readonly registry: Pick<Registry, "onChange" | "onReset">;
  readonly issues: Issues;
  readonly clock: Clock;
}

interface Reader {
  readonly out: ServerResponse;
  /** Throws once they may not read any more. */
  readonly who: () => Principal;
  /** What has changed in the registry since they were last told. */
  readonly topics: Set<string>;
  /** The picture that they have, and their role in it. */
  has: string;
  role: string;
}

/**
 * Sends readers the picture of the cluster whenever it has changed, as Server-Sent Events. It does nothing while nobody reads. A slow reader
 * misses pictures and gets the newest one, so nothing piles up.
 */
export class Pictures implements Disposable {
  readonly #deps: PictureDeps;
  readonly #readers = new Set<Reader>();
  #watch: DisposableStack | null = null;

  constructor(deps: PictureDeps) {
    this.#deps = deps;
  }

  add(out: ServerResponse, who: Reader["who"]): void {
    const reader: Reader = { out, who, topics: new Set(), has: "", role: "" };
    this.#readers.add(reader);
    out.on("close", () => this.#remove(reader));
    this.#watch ??= this.#startWatch();
    this.#tell([reader]);
  }

  [Symbol.dispose](): void {
    for (const reader of this.#readers) this.#remove(reader);
  }

  #remove(reader: Reader): void {
    if (!this.#readers.delete(reader)) return;
    if (reader.out.writableNeedDrain) reader.out.destroy();
    else reader.out.end();
    if (this.#readers.size > 0) return;
    this.#watch?.dispose();
    this.#watch = null;
  }

  #startWatch(): DisposableStack {
    const { queries, registry, clock } = this.#deps;
    const watch = new DisposableStack();
    const gathering = watch.use(new Gathering({ clock }, () => this.#tell(this.#readers)));
    const changed = (topics: readonly string[]): void => {
      for (const reader of this.#readers) for (const topic of topics) reader.topics.add(topic);
      gathering.add(GATHER_MS + GATHER_MS_PER_HOST * queries.registry.members.size);
    };
    watch.use(registry.onChange((changes) => changed(changes.map(({ topic }) => topic))));
    watch.use(registry.onReset(() => changed(TOPICS)));
    watch.use(queries.membership.onChange(() => changed([])));
    let looks = 0;
    const look = (): void => {
      changed([]);
      looks += 1;
      if (looks % LOOKS_PER_BEAT > 0) return;
      for (const { out } of this.#readers) if (!out.writableNeedDrain) send(out, "beat", {});
    };
    watch.use(clock.every(LOOK_MS, look));
    return watch;
  }

  #tell(readers: Iterable<Reader>): void {
    const picture = pictureOf(this.#deps);
    const text = JSON.stringify(picture);
    for (const reader of readers) {
      const user = userOf(reader);
      if (user === null) this.#remove(reader);
      if (user === null || reader.out.writableNeedDrain) continue;
      if (reader.has !== text || reader.role !== user.role) send(reader.out, "picture", { ...picture, user });
      if (reader.topics.size > 0) send(reader.out, "changed", { topics: [...reader.topics] });
      reader.has = text;
      reader.role = user.role;
      reader.topics.clear();
    }
  }
}

function userOf({ who }: Reader): Picture["user"] | null {
  try {
    const { name, role } = who();
    return { name, role };
  } catch {
    return null;
  }
}

function send(out: ServerResponse, event: string, data: object): void {
  out.write(`event: ${event}\ndata: ${JSON.stringify(data)}\n\n`);
}

function pictureOf({ queries, issues }: PictureDeps): Omit<Picture, "user"> {
  const { registry } = queries;
  const { leader, quorum, config } = queries.status();
  const members = membersByUid(registry);
  const all = issues.list();
  return {
    cluster: registry.cluster?.name ?? "",
    host: nameOf(registry, queries.agent.peer),
    leader: leader === null ? null : nameOf(registry, leader),
    quorum,
    voters: config.voters.map((peer) => nameOf(registry, peer)),
    hosts: hostRows(queries, new Map()).map(({ lag: _lag, clock_offset_ms: _offset, ...row }, at) => {
      const { peer = "", addr = "", rack_id = null } = members[at] ?? {};
      const load = viewOf(queries, peer).report?.facts.live.load[0] ?? null;
      return { ...row, address: addr, zone: rack_id, load };
    }),
    issues: all.slice(0, ISSUES_TOLD_MAX),
    more: Math.max(0, all.length - ISSUES_TOLD_MAX),
  };
}
