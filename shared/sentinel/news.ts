import type { WatchedNode, WatchedSet } from "./watched-sets.ts";

/** A Sentinel pub/sub message. */
export interface News {
  readonly channel: string;
  readonly message: string;
}

/** Each replica set as last published to clients, by uuid. */
export type Told = ReadonlyMap<string, WatchedSet>;

/**
 * Returns the events since the last published state, ignoring transient changes. A new primary is announced only once
 * it accepts writes.
 */
export function newsSince(
  told: Told,
  sets: readonly WatchedSet[],
): { readonly news: readonly News[]; readonly told: Told } {
  const news: News[] = [];
  const now = sets.map((set): WatchedSet => {
    const before = told.get(set.uuid);
    if (before === undefined) return set;
    if (!set.takesWrites) return { ...before, name: set.name };
    const hasMoved = placeOf(before.master) !== placeOf(set.master);
    if (hasMoved) {
      const message = [set.name, placeOf(before.master), placeOf(set.master)].join(" ");
      news.push({ channel: "+switch-master", message });
    }
    for (const replica of set.replicas) {
      const known = before.replicas.find((one) => placeOf(one) === placeOf(replica));
      // node-redis sees only `+slave`, because it subscribes to `+switch-master` under a wrong name.
      if (hasMoved || known === undefined) news.push(ofReplica("+slave", set, replica));
      else if (known.isUp !== replica.isUp)
        news.push(ofReplica(replica.isUp ? "-sdown" : "+sdown", set, replica));
    }
    return set;
  });
  return { news, told: new Map(now.map((set) => [set.uuid, set])) };
}

function ofReplica(channel: string, { name, master }: WatchedSet, replica: WatchedNode): News {
  const { host, port } = replica;
  return { channel, message: `slave ${host}:${port} ${placeOf(replica)} @ ${name} ${placeOf(master)}` };
}

function placeOf({ host, port }: WatchedNode): string {
  return `${host} ${port}`;
}
