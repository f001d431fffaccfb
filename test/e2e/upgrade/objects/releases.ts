import { dirname, join } from "node:path";

import { isOlder } from "#shared/lib/compare-versions.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { MAIN } from "#test/support/fleet/agent-processes.ts";
import { PREVIOUS_VERSION, RELEASE_COMMITS, ReleasedAgent } from "#test/support/fleet/released-agent.ts";

/** The version of the checkout in a cluster's history. It is newer than every release. */
export const CHECKOUT = "999.0.0";

export interface Release {
  readonly version: string;
  readonly main: string;
  readonly cli: string;
}

/** Returns a version's programs. Those that are not packed are built from the repository's history. */
export async function releaseOf(version: string, stack: AsyncDisposableStack): Promise<Release> {
  const main = version === CHECKOUT ? MAIN : stack.use(await buildOf(version)).main;
  return { version, main, cli: join(dirname(main), "muster.js") };
}

function buildOf(version: string): Promise<Bundle | ReleasedAgent> {
  if (version === PREVIOUS_VERSION) return ReleasedAgent.unpack();
  const commit = new Map(Object.entries(RELEASE_COMMITS)).get(version);
  if (commit === undefined) throw new Error(`RELEASE_COMMITS lacks ${version}`);
  return Bundle.ofCommit(commit);
}

/** The names that 0.4.0 introduced, and what earlier releases have in their place. */
const NAMES_BEFORE_0_4 = new Map([
  ["scaling-groups", "elastic"],
  ["--image", "--system"],
  ["--durability", "--promise"],
  ["MUSTER_IMAGES", "MUSTER_SYSTEMS"],
]);

/** Returns a version's name for a command, flag or setting. */
export function nameIn(version: string, name: string): string {
  return (isOlder(version, "0.4.0") ? NAMES_BEFORE_0_4.get(name) : undefined) ?? name;
}
