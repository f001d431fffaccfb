import type { AdvertisedNode, AdvertisedSet } from "./advertised-sets.ts";

export interface SentinelEvent {
  readonly channel: string;
  readonly message: string;
}

/** Each replica set as last published to Sentinel clients, by uuid. */
export type PublishedSets = ReadonlyMap<string, AdvertisedSet>;

/** Returns Sentinel events for net changes since last published. A primary is announced once it takes writes. */
export function eventsSince(
  published: PublishedSets,
  sets: readonly AdvertisedSet[],
): { readonly events: readonly SentinelEvent[]; readonly published: PublishedSets } {
  const events: SentinelEvent[] = [];
  const now = sets.map((set): AdvertisedSet => {
    const before = published.get(set.uuid);
    if (before === undefined) return set;
    if (!set.takesWrites) return { ...before, name: set.name };
    const hasMoved = addressOf(before.master) !== addressOf(set.master);
    if (hasMoved) {
      const message = [set.name, addressOf(before.master), addressOf(set.master)].join(" ");
      events.push({ channel: "+switch-master", message });
    }
    for (const replica of set.replicas) {
      const known = before.replicas.find((one) => addressOf(one) === addressOf(replica));
      // node-redis sees only `+slave`, because it subscribes to `+switch-master` under a wrong name.
      if (hasMoved || known === undefined) events.push(replicaEvent("+slave", set, replica));
      else if (known.isUp !== replica.isUp)
        events.push(replicaEvent(replica.isUp ? "-sdown" : "+sdown", set, replica));
    }
    return set;
  });
  return { events, published: new Map(now.map((set) => [set.uuid, set])) };
}

function replicaEvent(
  channel: string,
  { name, master }: AdvertisedSet,
  replica: AdvertisedNode,
): SentinelEvent {
  const { host, port } = replica;
  return { channel, message: `slave ${host}:${port} ${addressOf(replica)} @ ${name} ${addressOf(master)}` };
}

function addressOf({ host, port }: AdvertisedNode): string {
  return `${host} ${port}`;
}
