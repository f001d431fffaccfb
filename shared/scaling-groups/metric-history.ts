import { Type, type Static } from "typebox";

// Each host records what its load balancer and its instances do for each scaling group. A reader adds up the hosts.

const MINUTE_MS = 60_000;
/** The complete minutes that a host keeps. */
export const GROUP_METRIC_MINUTES = 60;

const Amount = Type.Number({ minimum: 0 });

/** A group's load on one host. All values can be added across hosts; those of requests are per second. */
const Load = Type.Object({
  requests: Amount,
  errors: Amount,
  /** The requests that have a response time, which TCP connections lack, and the sum of those times. */
  timed: Amount,
  responseMs: Amount,
  cpus: Amount,
  memoryBytes: Amount,
});
export type Load = Readonly<Static<typeof Load>>;

export const NO_LOAD: Load = { requests: 0, errors: 0, timed: 0, responseMs: 0, cpus: 0, memoryBytes: 0 };
const FIELDS = Object.keys(NO_LOAD) as readonly (keyof Load)[];

/** One host's record of a group. Minutes count from the epoch. */
export const HostLoad = Type.Object({
  /** The oldest minute that the host has recorded. */
  since: Type.Integer(),
  /** The average of each minute in which the group was present, including the current one. */
  minutes: Type.Array(Type.Object({ minute: Type.Integer(), seconds: Amount, load: Load }), {
    maxItems: GROUP_METRIC_MINUTES + 1,
  }),
  latest: Load,
});
export type HostLoad = Static<typeof HostLoad>;

const minuteOf = (ms: number): number => Math.floor(ms / MINUTE_MS);

export function addLoad(sum: Load, more: Load, weight = 1): Load {
  return Object.fromEntries(FIELDS.map((field) => [field, sum[field] + more[field] * weight])) as Load;
}

/** The last hour of all groups on one host. */
export class LoadHistory {
  /** By minute: the time that was sampled, and each group's load multiplied by its duration. */
  readonly #minutes = new Map<number, { seconds: number; readonly sums: Map<string, Load> }>();
  #latest: ReadonlyMap<string, Load> = new Map();

  /** Records the average loads, by group ID, of the `seconds` before `nowMs`. */
  record(nowMs: number, seconds: number, loads: ReadonlyMap<string, Load>): void {
    const now = minuteOf(nowMs);
    for (const minute of this.#minutes.keys())
      if (minute < now - GROUP_METRIC_MINUTES || minute > now) this.#minutes.delete(minute);
    const current = this.#minutes.get(now) ?? { seconds: 0, sums: new Map<string, Load>() };
    this.#minutes.set(now, current);
    current.seconds += seconds;
    for (const [group, load] of loads)
      current.sums.set(group, addLoad(current.sums.get(group) ?? NO_LOAD, load, seconds));
    this.#latest = loads;
  }

  of(group: string, nowMs: number): HostLoad {
    const minutes = [...this.#minutes].flatMap(([minute, { seconds, sums }]) => {
      const sum = sums.get(group);
      return sum === undefined ? [] : { minute, seconds, load: addLoad(NO_LOAD, sum, 1 / seconds) };
    });
    const [now, latest] = [minuteOf(nowMs), this.#latest.get(group) ?? NO_LOAD];
    // Until its first sample, the current minute continues the last one.
    if (!this.#minutes.has(now)) minutes.push({ minute: now, seconds: 0, load: latest });
    const since = Math.min(now, ...this.#minutes.keys());
    return { since, minutes: minutes.slice(-GROUP_METRIC_MINUTES - 1), latest };
  }
}

/** Adds up the hosts' records: a point in the middle of each minute since the group's creation, and one for now. */
export function sumOfHosts(
  hosts: readonly HostLoad[],
  { nowMs, createdMs }: { readonly nowMs: number; readonly createdMs: number },
) {
  const now = minuteOf(nowMs);
  const recorded = Math.min(now, ...hosts.map(({ since }) => since));
  const first = Math.min(now, Math.max(now - GROUP_METRIC_MINUTES, recorded, minuteOf(createdMs)));
  const byMinute = new Map<number, Load>();
  let total = NO_LOAD;
  for (const { minute, seconds, load } of hosts.flatMap((host) => host.minutes)) {
    byMinute.set(minute, addLoad(byMinute.get(minute) ?? NO_LOAD, load));
    if (minute >= first) total = addLoad(total, load, seconds);
  }
  const minutes = Array.from({ length: now - first + 1 }, (_, n) => first + n);
  const loads = [
    ...minutes.map((minute) => byMinute.get(minute) ?? NO_LOAD),
    hosts.reduce((sum, { latest }) => addLoad(sum, latest), NO_LOAD),
  ];
  const middleOf = (minute: number): number =>
    Math.floor((minute * MINUTE_MS + Math.min((minute + 1) * MINUTE_MS, nowMs)) / 2);
  const rounded = (value: number): number => Math.round(value * 1000) / 1000;
  return {
    at_ms: [...minutes.map(middleOf), nowMs],
    requests_per_s: loads.map(({ requests }) => rounded(requests)),
    errors_per_s: loads.map(({ errors }) => rounded(errors)),
    response_ms: loads.map(({ timed, responseMs }) => (timed === 0 ? null : rounded(responseMs / timed))),
    cpus: loads.map(({ cpus }) => rounded(cpus)),
    memory_bytes: loads.map(({ memoryBytes }) => Math.round(memoryBytes)),
    requests: Math.round(total.requests),
    errors: Math.round(total.errors),
  };
}
