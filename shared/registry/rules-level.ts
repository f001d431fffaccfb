import { isOlder } from "#shared/lib/compare-versions.ts";

// Agents of different versions apply the same log, so they must use the same rules. The rules level selects them: a
// replicated number that only increases, by a command, once every member supports the next level. See
// docs/internals/DEVELOPING.md for how to change a rule.

/** The muster version that introduced each rules level from 2 on. 0.1.0 supports only level 1. */
const INTRODUCED_IN = ["0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0"] as const;

/** The highest rules level that this build supports. */
export const SUPPORTED_LEVEL = 1 + INTRODUCED_IN.length;

/** The level of the previous release. A cluster serves at it while its hosts are upgraded; below it, it only rises. */
export const PREVIOUS_LEVEL = SUPPORTED_LEVEL - 1;

/** Returns the highest rules level that a muster version supports; 1 if the version is unparsable. */
export function levelOfVersion(softwareVersion: string): number {
  return 1 + INTRODUCED_IN.filter((version) => !isOlder(softwareVersion, version)).length;
}

/** Returns the minimum muster version for a rules level. */
export function versionOfLevel(level: number): string {
  return INTRODUCED_IN[level - 2] ?? "0.1.0";
}
