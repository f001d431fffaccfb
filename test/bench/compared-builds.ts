import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { RELEASE_COMMITS } from "#test/support/fleet/released-agent.ts";

export interface ComparisonOptions {
  readonly runs: number;
  readonly seconds: number;
  /** Commits to measure besides the working tree and the first release. */
  readonly commits: readonly string[];
}

/**
 * Returns the agents that a benchmark compares, by name. The first release is always among them, so that small
 * regressions cannot add up unnoticed.
 */
export async function comparedBuilds(
  stack: AsyncDisposableStack,
  commits: readonly string[],
): Promise<ReadonlyMap<string, Bundle>> {
  const builds = new Map<string, Bundle>([
    ["muster", stack.use(await Bundle.make())],
    ["muster 0.1.0", stack.use(await Bundle.ofCommit(RELEASE_COMMITS["0.1.0"]))],
  ]);
  for (const commit of commits) builds.set(`muster ${commit}`, stack.use(await Bundle.ofCommit(commit)));
  return builds;
}
