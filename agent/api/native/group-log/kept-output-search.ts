import type { Queries } from "#agent/api/ports.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Diagnostics } from "#agent/ports/issues-and-diagnostics.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { KeptOutput, KeptOutputQuery } from "#shared/model/kept-output.ts";
import { isOrphaned } from "#shared/registry/queries/kept-outputs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Change } from "#shared/registry/state.ts";

const PARALLEL_HOSTS_MAX = 32;
const REMEMBERED_OWNERS_MAX = 256;

export interface Deps {
  readonly queries: Queries;
  readonly diagnostics: Pick<Diagnostics, "keptOutputs" | "logs">;
  readonly clock: Pick<Clock, "now">;
}

export interface FoundOutput extends KeptOutput {
  readonly member: Member;
}

/** Asks hosts for their kept outputs. Returns those, oldest first, and the hosts that have not responded. */
export async function searchHosts(
  { queries, diagnostics }: Deps,
  members: readonly Member[],
  query: KeptOutputQuery,
): Promise<{ readonly found: FoundOutput[]; readonly unreached: MemberId[] }> {
  const [found, unreached]: [FoundOutput[], MemberId[]] = [[], []];
  const queue = members.values();
  const askNext = async (): Promise<void> => {
    for (const member of queue) {
      const isAlive = queries.membership.isAlive(member.peer);
      const outputs = isAlive ? await diagnostics.keptOutputs(member.peer, query).catch(() => null) : null;
      if (outputs === null) unreached.push(member.peer);
      else found.push(...outputs.map((one) => ({ ...one, member })));
    }
  };
  await Promise.all(Array.from({ length: PARALLEL_HOSTS_MAX }, askNext));
  const shown = found.filter((one) => !isOrphaned(queries.registry, one));
  return { found: shown.toSorted((a, b) => a.keptAt - b.keptAt), unreached };
}

/** Finds an owner's kept outputs. It asks all hosts once, and later only those that can have any. */
export class KeptOutputSearch {
  readonly #deps: Deps;
  /** The index at which an instance on each host last changed. */
  readonly #changedAt = new Map<MemberId, number>();
  /** The hosts that had an owner's output at an index, or were about to keep some. */
  readonly #holders = new Map<string, { readonly index: number; readonly hosts: ReadonlySet<unknown> }>();
  #resetAt = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Call this with each change of instances, or with null after a snapshot. */
  onChanges(changes: readonly Change[] | null): void {
    const { instances, index } = this.#deps.queries.registry;
    if (changes === null) this.#resetAt = index;
    for (const { id } of changes ?? []) {
      const { host = null, former = null } = instances.get(id) ?? {};
      for (const peer of [host, former]) if (peer !== null) this.#changedAt.set(peer, index);
    }
  }

  /** @param instances Those of the owner that are in the registry. */
  async find(owner: string, instances: readonly Instance[]) {
    const { members, index } = this.#deps.queries.registry;
    const known = this.#holders.get(owner);
    const mayHold = ({ peer }: Member): boolean =>
      known === undefined ||
      known.hosts.has(peer) ||
      Math.max(this.#resetAt, this.#changedAt.get(peer) ?? 0) > known.index;
    const { found, unreached } = await searchHosts(this.#deps, [...members.values()].filter(mayHold), {
      owner,
    });
    const leaving = instances.flatMap(({ deleting, host, former }) => [deleting && host, former]);
    const hosts = new Set([...found.map(({ member }) => member.peer), ...unreached, ...leaving]);
    this.#holders.delete(owner);
    this.#holders.set(owner, { index, hosts });
    for (const oldest of this.#holders.keys())
      if (this.#holders.size > REMEMBERED_OWNERS_MAX) this.#holders.delete(oldest);
    return { found, unreached };
  }
}
