import { DryRunEnded } from "#agent/api/http/dry-run.ts";
import type { ApiDeps, Commands, Jobs, WriteContext } from "./ports.ts";
import { nodeLocationsOf } from "#shared/databases/ha/replica-set-members.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { forecast, type Forecast, type Intent } from "#shared/planner/data-loss-forecast.ts";
import type { Loss } from "#shared/model/data-loss-warning.ts";

const BARRIER_MS_MAX = 10_000;

type Deps = Pick<ApiDeps, "commands" | "queries" | "registry" | "clock">;

/** Wraps the APIs' write ports with the dry run or data loss check that a `WriteContext` requests. */
export function withLossReview(deps: Deps, jobs: Jobs): { readonly commands: Commands; readonly jobs: Jobs } {
  const { commands, queries } = deps;
  const reviewed = <T>(intent: Intent, context: WriteContext, write: () => Promise<T>): Promise<T> =>
    context.review === undefined ? write() : review(deps, intent, context).then(write);
  return {
    commands: {
      ...commands,
      submit: (command, context) => reviewed({ command }, context, () => commands.submit(command, context)),
      leave: (context) => reviewed({ departure: queries.agent.peer }, context, () => commands.leave(context)),
      removeMember: (peer, context) =>
        reviewed({ departure: peer }, context, () => commands.removeMember(peer, context)),
    },
    jobs: {
      submit: (job, context) => reviewed({ job }, context, () => jobs.submit(job, context)),
      cancel: (id, context) =>
        reviewed({ command: { type: "job.cancel", id } }, context, () => jobs.cancel(id, context)),
      wait: (...args) => jobs.wait(...args),
    },
  };
}

/** Runs a write's dry run or data loss check, and resolves if the write may go ahead. */
async function review(deps: Deps, intent: Intent, { review: mode, signal }: WriteContext): Promise<void> {
  await deps.registry.readBarrier({ timeoutMs: BARRIER_MS_MAX, ...(signal && { signal }) });
  const { losses, refusal } = await forecastWithReports(deps, intent);
  if (mode === "dry_run") throw refusal === null ? new DryRunEnded(losses) : AppError.of(refusal);
  requireForce(losses);
}

/** Throws if a loss is a side effect that the caller has to accept. */
export function requireForce(losses: readonly Loss[]): void {
  const needingForce = losses.filter((loss) => loss.needs_force).map(({ text }) => text);
  if (needingForce.length === 0) return;
  const reason = `${needingForce.join(" ")} To accept this, repeat with --force (API: force=true).`;
  throw new AppError("change_refused", { what: "make this change without losing data", reason });
}

/** Forecasts data loss. A first pass finds the relevant databases, so only their hosts are asked for reports. */
async function forecastWithReports({ queries, registry, clock }: Deps, intent: Intent): Promise<Forecast> {
  const run = (statusOf: (node: string) => EngineStatus | undefined): Forecast => {
    const clusterView = { registry: registry.state, membership: queries.membership };
    return forecast({ clusterView, at: clock.now(), random: new Prng(0) }, intent, statusOf);
  };
  const nodes = new Set<string>();
  const first = run((node) => void nodes.add(node));
  if (nodes.size === 0) return first;
  const locations = nodeLocationsOf(registry.state);
  const peers = [...nodes].flatMap((node) => locations.get(node)?.peer ?? []);
  const statuses = [...((await queries.engines?.of(peers))?.values() ?? [])].flat();
  return run((node) => statuses.find(({ uuid }) => uuid === node));
}
