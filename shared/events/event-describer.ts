import type { ClusterInfo } from "#shared/registry/records/cluster.ts";
import type { Change, RegistryState } from "#shared/registry/state.ts";
import { COLLECTIONS, recordAt, recordsOf, type AnyRecord } from "#shared/registry/tables.ts";
import { CLUSTER_EVENTS, describeClusterChange } from "./cluster-events.ts";
import { DATABASE_EVENTS, stagedChangeIn } from "./database-events.ts";
import type { Describer, Describers, EntryView, Sentences } from "./describer.ts";
import { TASK_EVENTS } from "./task-events.ts";
import { WORKLOAD_EVENTS } from "./workload-events.ts";
import { VOLUME_EVENTS } from "./volume-events.ts";

/** Within a log entry, events follow this order. A table that is missing here only serves storage. */
const DESCRIBERS: Describers = {
  ...CLUSTER_EVENTS,
  ...DATABASE_EVENTS,
  ...VOLUME_EVENTS,
  ...WORKLOAD_EVENTS,
  ...TASK_EVENTS,
};

const TABLES = Object.entries(DESCRIBERS).flatMap(([own, describer]) =>
  COLLECTIONS.filter(({ property }) => property === own).map(({ name }) => ({
    topic: name,
    describer: describer as Describer<AnyRecord>,
  })),
);

/** Something that happened, and the record whose change shows it. */
export interface DescribedChange extends Change {
  readonly text: string;
}

/** Turns the registry's changes into sentences. It must see every entry, since it remembers the former records. */
export class EventDescriber {
  readonly #former = new Map<string, Map<string, AnyRecord>>();
  #cluster: ClusterInfo | null;

  constructor(state: Readonly<RegistryState>) {
    this.#cluster = state.cluster;
    for (const { topic } of TABLES)
      this.#former.set(
        topic,
        new Map(
          recordsOf(state, topic)
            .entries()
            .map(([key, one]) => [String(key), one]),
        ),
      );
  }

  /** Describes the changes of the entry that `state` has just applied. */
  describe(state: Readonly<RegistryState>, changes: readonly Change[]): DescribedChange[] {
    const entry = { state, changes };
    const byTopic = Map.groupBy(changes, ({ topic }) => topic);
    const cluster = describeClusterChange(this.#cluster, state.cluster);
    this.#cluster = state.cluster;
    const events = [
      ...eventsOf(byTopic.get("cluster")?.[0], cluster),
      ...eventsOf(stagedChangeIn(entry), ["a change of the topology was staged"]),
      ...TABLES.filter(({ topic }) => byTopic.has(topic)).flatMap(({ topic, describer }) => {
        const lastById = new Map(byTopic.get(topic)?.map((change) => [change.id, change]));
        return [...lastById.values()].flatMap((change) =>
          eventsOf(change, this.#sentences(describer, change, entry)),
        );
      }),
    ];
    // A job's end follows what it has done.
    const isJobEnd = ({ topic, id }: Change) =>
      topic === "jobs" && state.jobs.get(Number(id))?.endedAt !== null;
    return events.toSorted((a, b) => Number(isJobEnd(a)) - Number(isJobEnd(b)));
  }

  #sentences(describer: Describer<AnyRecord>, { topic, id }: Change, entry: EntryView): Sentences {
    const former = this.#former.get(topic);
    const [before, after] = [former?.get(id), recordAt(entry.state, topic, id)];
    if (after === undefined) {
      former?.delete(id);
      return (before && describer.deleted?.(before, entry)) ?? [];
    }
    former?.set(id, after);
    return (
      (before === undefined
        ? describer.created?.(after, entry)
        : describer.changed?.(before, after, entry)) ?? []
    );
  }
}

function eventsOf(change: Change | undefined, sentences: Sentences): DescribedChange[] {
  return change === undefined ? [] : sentences.flatMap((text) => (text ? [{ ...change, text }] : []));
}
