import { Planner } from "#agent/controllers/job-planner.ts";

/** Runs the job planner so that orders are expanded as soon as they are submitted, as on a leader. */
export function startPlanner(deps: ConstructorParameters<typeof Planner>[0]): void {
  const planner = new Planner(deps);
  const run = (): void => planner.run({ state: deps.registry.state, runAgain: () => setImmediate(run) });
  run();
}
