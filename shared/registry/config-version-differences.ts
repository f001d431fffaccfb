import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { CONFIG_LIST_KEYS, type ListName } from "#shared/registry/queries/database-config.ts";
import type { ConfigVersion, Configuration } from "#shared/registry/records/database-config.ts";
import { fnv1a52 } from "./fnv-hash.ts";

// Consecutive versions of the database configuration differ in a few records. In memory they share the others, which
// are immutable. This file keeps a version's stored size and the cost of its hash proportional to the difference too.

const LISTS = Object.keys(CONFIG_LIST_KEYS) as ListName[];

/** Stands for consecutive records of the same list in the previous version. */
type Range = [from: number, count: number];
type Fields = Readonly<Record<string, unknown>>;

/** Returns a version as it is stored: records that the previous version has too are replaced by ranges. */
export function toDifference(version: ConfigVersion, previous: ConfigVersion | undefined): object {
  const lists = LISTS.map((name) => [name, withRanges(version[name], previous?.[name] ?? [], name)]);
  return { ...version, ...(Object.fromEntries(lists) as object) };
}

function withRanges(records: readonly Fields[], before: readonly Fields[], name: ListName): unknown[] {
  const key = CONFIG_LIST_KEYS[name];
  const positions = new Map(before.map((record, at) => [record[key], at]));
  const items: (Fields | Range)[] = [];
  for (const record of records) {
    const at = positions.get(record[key]) ?? -1;
    const last = items.at(-1);
    if (before[at] !== record && canonicalJson(before[at]) !== canonicalJson(record)) items.push(record);
    else if (isRange(last) && last[0] + last[1] === at) last[1] += 1;
    else items.push([at, 1]);
  }
  return items;
}

/** Reverses `toDifference`. A complete version is returned unchanged, as is anything invalid, for the schema to reject. */
export function fromDifference(stored: unknown, previous: ConfigVersion | undefined): unknown {
  if (typeof stored !== "object" || stored === null) return stored;
  const version: Record<string, unknown> = { ...stored };
  for (const name of LISTS) {
    const [items, before = []] = [version[name], previous?.[name]];
    if (!Array.isArray(items)) continue;
    // Ranges do not overlap, so a damaged snapshot cannot multiply its size.
    let unused = before.length;
    version[name] = items.flatMap((item: unknown) =>
      isRange(item) && item[0] + item[1] <= before.length && (unused -= item[1]) >= 0
        ? before.slice(item[0], item[0] + item[1])
        : [item],
    );
  }
  return version;
}

function isRange(item: unknown): item is Range {
  return Array.isArray(item) && item.length === 2 && item.every((n) => Number.isSafeInteger(n) && n >= 0);
}

interface Summary {
  readonly hash: number;
  /** Length of the record's canonical JSON. */
  readonly chars: number;
}

const SUMMARIES = new WeakMap<object, Summary>();

function summarize(record: object): Summary {
  const json = canonicalJson(record);
  return { hash: fnv1a52(json), chars: json.length };
}

function cachedSummary(record: object): Summary {
  const summary = SUMMARIES.get(record) ?? summarize(record);
  SUMMARIES.set(record, summary);
  return summary;
}

/**
 * Returns the text that stands for a version in the state hash: each list is replaced by a checksum of its records'
 * hashes, in order. `isScrub` bypasses the cached hashes, so that a record modified in memory is noticed.
 */
export function hashedText(version: ConfigVersion, isScrub: boolean): string {
  const summaryOf = isScrub ? summarize : cachedSummary;
  const checksum = (records: readonly object[]): readonly number[] => {
    // Fletcher's checksum: the second sum depends on the order.
    let [sum, sumOfSums] = [0, 0];
    for (const record of records) {
      sum = (sum + summaryOf(record).hash) % 2 ** 52;
      sumOfSums = (sumOfSums + sum) % 2 ** 52;
    }
    return [sum, sumOfSums];
  };
  return canonicalJson({
    ...version,
    ...Object.fromEntries(LISTS.map((name) => [name, checksum(version[name])])),
  });
}

/** Returns the length of a configuration's canonical JSON, without serializing the records seen before. */
export function jsonLength(config: Configuration): number {
  let chars = canonicalJson({ ...config, ...Object.fromEntries(LISTS.map((name) => [name, []])) }).length;
  for (const name of LISTS) {
    for (const record of config[name]) chars += cachedSummary(record).chars;
    chars += Math.max(0, config[name].length - 1);
  }
  return chars;
}
