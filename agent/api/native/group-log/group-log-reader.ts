import type { GroupLog, GroupLogQuery, InstanceOutput } from "#shared/contract/group-log.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { LOG_CHUNK_FULL_CHARS, LOG_LINES_DEFAULT, LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { diskOwnerOf } from "#shared/registry/queries/instances.ts";
import { instancesWithOutputOf } from "#shared/registry/queries/kept-outputs.ts";
import { releasesOf } from "#shared/registry/queries/releases.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { Cursors, type Position } from "./cursors.ts";
import { KeptOutputSearch, type Deps, type FoundOutput } from "./kept-output-search.ts";

const PARALLEL_READS_MAX = 8;
/** A response ends after the reads that pass one of these limits. */
const RESPONSE_MAX = { reads: 64, chars: 1024 * 1024 };
const RECENT = { count: 10, ms: 3_600_000 };

/** The output of one instance on one host. */
interface Source {
  readonly uuid: string;
  readonly name: string;
  readonly member: Member;
  readonly installed: number;
  /** Set if the host no longer runs the instance. */
  readonly keptAt?: number;
}

const keyOf = (host: number, uuid: string): string => `${host} ${uuid}`;
const keyOfSource = ({ member, uuid }: Source): string => keyOf(member.uid, uuid);

/** Reads the output of a scaling group's instances, also of those that come and go between two requests. */
export class GroupLogReader {
  readonly search: KeptOutputSearch;
  readonly #deps: Deps;
  readonly #cursors = new Cursors();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.search = new KeptOutputSearch(deps);
  }

  /** @param on Selects one host. */
  async read(group: ScalingGroup, query: GroupLogQuery, on?: Member): Promise<GroupLog> {
    const cursor = query.cursor === undefined ? null : this.#cursors.decode(query.cursor);
    const { index, live, kept, silentHosts } = await this.#sourcesOf(group, on);
    const sources = new Map([...kept, ...live].map((one) => [keyOfSource(one), one]));
    const known = new Set(cursor?.positions.map(({ host, uuid }) => keyOf(host, uuid)));
    const removed =
      cursor !== null
        ? kept.filter(({ installed }) => installed > cursor.index)
        : query.removed === "all"
          ? kept
          : this.#recent(group, kept);
    const added = [...removed, ...live]
      .filter((one) => !known.has(keyOfSource(one)))
      .map(({ member, uuid }): Position => ({ host: member.uid, uuid, at: cursor && "", isDue: true }));
    // A position is read only if it is among the group's sources, since the client may have made it up.
    const isKnown = ({ host, uuid }: Position): boolean => sources.has(keyOf(host, uuid));
    const earlier = (cursor?.positions ?? []).filter((one) => isKnown(one) || silentHosts.has(one.host));
    const isNewRound = !earlier.some((one) => one.isDue && isKnown(one));
    const positions = [
      ...earlier.map((one) => ({ ...one, isDue: isKnown(one) && (one.isDue || isNewRound) })),
      ...added,
    ];
    const { instances, next } = await this.#readDue(positions, sources, query.lines ?? LOG_LINES_DEFAULT);
    return {
      instances,
      cursor: this.#cursors.encode({ index: Math.max(index, cursor?.index ?? 0), positions: next }),
      more: next.some(({ isDue }) => isDue),
    };
  }

  /** A host keeps an instance's output before the registry drops the instance, so each one is in one of the lists. */
  async #sourcesOf(group: ScalingGroup, on: Member | undefined) {
    const { registry, membership } = this.#deps.queries;
    const { index, members } = registry;
    const instances = instancesWithOutputOf(registry, group);
    const live = instances.flatMap((one): Source[] => {
      const member = members.get(diskOwnerOf(one) ?? "");
      return member === undefined
        ? []
        : [{ uuid: one.uuid, name: one.name, installed: one.installed, member }];
    });
    const { found, unreached } = await this.search.find(group.id, instances);
    const liveKeys = new Set(live.map(keyOfSource));
    const isSelected = ({ member, installed }: Source): boolean =>
      (on ?? member).peer === member.peer && installed <= index;
    return {
      index,
      live: live.filter(isSelected).toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true })),
      kept: found.filter((one) => isSelected(one) && !liveKeys.has(keyOfSource(one))),
      silentHosts: new Set(
        unreached.flatMap((peer) => (membership.isAlive(peer) ? members.get(peer)?.uid : [])),
      ),
    };
  }

  /** Selects the instances that were removed just now, or that came after the live release and have not lasted. */
  #recent(group: ScalingGroup, kept: readonly FoundOutput[]): FoundOutput[] {
    const history = releasesOf(this.#deps.queries.registry, group);
    const liveAt = history.find(({ status }) => status === "live")?.at ?? 0;
    const sinceMs = this.#deps.clock.now() - RECENT.ms;
    const newest = kept
      .filter(({ keptAt, createdAt }) => keptAt > sinceMs || createdAt >= liveAt)
      .slice(-RECENT.count);
    return kept.filter((one) => newest.includes(one) || one.uuid === history.at(-1)?.failedInstance?.uuid);
  }

  async #readDue(positions: readonly Position[], sources: ReadonlyMap<string, Source>, lines: number) {
    const due = positions.filter(({ isDue }) => isDue);
    const instances: InstanceOutput[] = [];
    const advanced: Position[] = [];
    let chars = 0;
    while (due.length > 0 && instances.length < RESPONSE_MAX.reads && chars < RESPONSE_MAX.chars) {
      const reads = due
        .splice(0, PARALLEL_READS_MAX)
        .map((one) => this.#readOne(sources.get(keyOf(one.host, one.uuid)) as Source, one, lines));
      for (const { output, position } of await Promise.all(reads)) {
        instances.push(output);
        chars += output.text.length;
        if (position !== null) advanced.push(position);
      }
    }
    // Those that have waited come first, so that no busy instance holds back the others.
    return { instances, next: [...due, ...positions.filter(({ isDue }) => !isDue), ...advanced] };
  }

  /** Returns the output and the next position, which is null once a removed instance has been read to its end. */
  async #readOne({ uuid, name, member, keptAt }: Source, position: Position, lines: number) {
    const { at } = position;
    const range =
      at === null ? { lines, cursor: "" } : ({ lines: LOG_LINES_MAX, cursor: at, fromStart: true } as const);
    const head = { name, uuid, host: member.name, removed_at_ms: keptAt ?? null };
    try {
      const { text, cursor } = await this.#fetch(member, { kind: "instance", uuid, ...range });
      const isDue = at !== null && text.length >= LOG_CHUNK_FULL_CHARS;
      const next = { ...position, at: cursor || (at ?? ""), isDue };
      const output = { ...head, text, cursor: `${member.uid}:${next.at}`, error: null };
      return { output, position: keptAt === undefined || isDue ? next : null };
    } catch (error) {
      if (!(error instanceof AppError)) throw error;
      const output = { ...head, text: "", cursor: `${member.uid}:${at ?? ""}`, error: error.message };
      return { output, position: { ...position, isDue: false } };
    }
  }

  async #fetch(member: Member, query: Parameters<Deps["diagnostics"]["logs"]>[1]) {
    const { queries, diagnostics } = this.#deps;
    if (!queries.membership.isAlive(member.peer))
      throw new AppError("peer_unreachable", { peer: member.name });
    return diagnostics.logs(member.peer, query).catch((error: unknown) => {
      // The host has yet to start the instance.
      if (isKind(error, "not_found")) return { text: "", cursor: "" };
      throw error;
    });
  }
}
