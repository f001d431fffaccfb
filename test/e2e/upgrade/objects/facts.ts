import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { fromDifference } from "#shared/registry/config-version-differences.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import { COLLECTIONS } from "#shared/registry/tables.ts";

/** What is true of a cluster, as a map from a subject such as `port tcp 127.0.0.1:80` to its value. */
export type Facts = ReadonlyMap<string, string>;

export type Item = Readonly<Record<string, unknown>>;

/** Returns the snapshot that follows a registry backup's header line. */
export function snapshotIn(backup: string): string {
  return backup.slice(backup.indexOf("\n") + 1);
}

/** Returns every field of every record in a snapshot. It reads the text itself, so that no decoder can drop a field. */
export function factsOfSnapshot(snapshot: string): Facts {
  const stored = JSON.parse(snapshot) as { cluster: Item } & Record<string, readonly Item[] | undefined>;
  const versions: ConfigVersion[] = [];
  for (const version of stored["configVersions"] ?? [])
    versions.push(fromDifference(version, versions.at(-1)) as ConfigVersion);
  stored["configVersions"] = versions;
  const facts = new Map<string, string>();
  const addRecord = (subject: string, record: Item): void => {
    for (const [field, value] of Object.entries(record))
      if (field === "desiredState") addRecord(`${subject} ${field}`, value as Item);
      else if (subject.startsWith("configVersions") && Array.isArray(value))
        for (const [at, item] of value.entries()) addRecord(`${subject} ${field} ${at}`, item as Item);
      else facts.set(`record ${subject} ${field}`, canonicalJson(value));
  };
  addRecord("cluster", stored.cluster);
  for (const { name, table } of COLLECTIONS)
    for (const record of stored[name] ?? [])
      addRecord(
        `${name} ${(record["name"] as string | undefined) ?? ""}#${String(record[table.key])}`,
        record,
      );
  return facts;
}

/** Returns a line for each difference: `added SUBJECT: …`, `removed SUBJECT: …` or `changed SUBJECT: … to …`. */
export function changesBetween(before: Facts, after: Facts): string[] {
  return [...new Set([...before.keys(), ...after.keys()])].flatMap((subject) => {
    const [was, is] = [before.get(subject), after.get(subject)];
    if (was === is) return [];
    if (was === undefined) return `added ${subject}: ${is}`;
    return is === undefined ? `removed ${subject}: ${was}` : `changed ${subject}: ${was} to ${is}`;
  });
}
