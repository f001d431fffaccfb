import { isOlder } from "#shared/lib/compare-versions.ts";

// Agents of different versions apply the same log, so they must use the same rules. The rules level selects them: a
// replicated number that only increases, by a command, once every member supports the next level. See
// docs/internals/DEVELOPING.md for how to change a rule or add a record.
//
// Level 2: groups, tags and roles; routers, replica sets, their versions and primaries; services; instances and
// networks; elastic clusters; jobs and filters; encrypted logins; minimum password length; case-insensitively unique
// names; rejection of writes whose user changed before commit.
// Level 3: database durability modes, names and restore sources; orders planned by the leader; VMs; job timelines;
// operators, login tokens, the audit and access provenance; the CA.
// Level 4: rollbacks that skip managed databases; reinstalls that keep data disks; settings, images and secrets; jobs
// in stages.
// Level 5: direct writes for `safe` Redis databases from level 3; removed image versions keep their numbers;
// native scaling groups as a desired state.
// Level 6: scaling groups' `restart` and `auto_replace`; deletions that retain an instance's files; containers'
// `uses` and lists of ports; `health` as a map; standalone instances' `health` and `https`; private ports; certificates by ACME.

/** The muster version that introduced each rules level from 2 on. 0.1.0 supports only level 1. */
const INTRODUCED_IN = ["0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0"] as const;

/** The highest rules level that this build supports. */
export const SUPPORTED_LEVEL = 1 + INTRODUCED_IN.length;

/** Returns the highest rules level that a muster version supports; 1 if the version is unparsable. */
export function levelOfVersion(softwareVersion: string): number {
  return 1 + INTRODUCED_IN.filter((version) => !isOlder(softwareVersion, version)).length;
}

/** Returns the minimum muster version for a rules level. */
export function versionOfLevel(level: number): string {
  return INTRODUCED_IN[level - 2] ?? "0.1.0";
}
