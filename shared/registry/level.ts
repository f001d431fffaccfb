import { isOlder } from "#shared/lib/compare-versions.ts";

// Agents of different versions apply the same log, so they must judge every entry by the same rules. The level says by which: a
// number in the replicated state that only rises, by a command, once every member's program knows the next one.
// How a rule is changed or a record is added: docs/DEVELOPING.md.
//
// Level 2 has brought groups, tags and roles; routers, replica sets, their versions and masters; services; instances and networks; elastic
// clusters; jobs and filters; encrypted logins; a least length of passwords; names that differ in more than letter case; and that a write
// is refused whose user has changed before it is committed. Level 3 has brought what databases promise, are called and restored from;
// orders that the leader plans; virtual machines; the times of jobs; operators, login tokens, the audit, who let whom in; and the
// authority. Level 4 has brought rollbacks that spare managed databases, and reinstalls that keep data disks.

/** For each level but the first: the version of this product that came with it. Level 1 is all that 0.1.0 knows. */
const CAME_WITH = ["0.2.0", "0.3.0", "0.4.0"] as const;

/** The highest level that this program knows. */
export const LEVEL_KNOWN = 1 + CAME_WITH.length;

/** The highest level that a program of this version knows. A version that cannot be read knows the first one. */
export function levelOfVersion(softwareVersion: string): number {
  return 1 + CAME_WITH.filter((version) => !isOlder(softwareVersion, version)).length;
}

/** The version of this product that a level needs. */
export function versionOfLevel(level: number): string {
  return CAME_WITH[level - 2] ?? "0.1.0";
}
