import { enforceReview, needsReview } from "#agent/api/http/dry-run.ts";
import type { ApiDeps, Commands, Jobs, WriteContext } from "./ports.ts";
import { describeHosts } from "./settings-changes.ts";
import type { ClusterSettings } from "#agent/ports/settings.ts";
import { extraLoginsOf } from "#shared/databases/logins.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { Prng } from "#shared/lib/prng.ts";
import { forecast, type HostReports, type Intent } from "#shared/planner/data-loss-forecast.ts";
import { runTimeSliced } from "#shared/lib/time-slicing.ts";
import { nodeOf } from "#shared/registry/queries/databases.ts";

const BARRIER_MS_MAX = 10_000;
/** The origins of a setting that take precedence over the registry. */
const HOST_ORIGINS: readonly string[] = ["file", "environment", "flag"];

type Deps = Pick<ApiDeps, "commands" | "queries" | "registry" | "clock"> & {
  readonly settings: ClusterSettings;
};

/** Wraps the APIs' write ports with the dry run or data loss check that a `WriteContext` requests. */
export function withLossReview(deps: Deps, jobs: Jobs): { readonly commands: Commands; readonly jobs: Jobs } {
  const { commands, queries } = deps;
  const reviewed = <T>(intent: Intent, context: WriteContext, write: () => Promise<T>): Promise<T> =>
    needsReview(context) ? review(deps, intent, context).then(write) : write();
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
async function review(deps: Deps, intent: Intent, context: WriteContext): Promise<void> {
  const { registry, queries, clock } = deps;
  const { signal } = context;
  await registry.readBarrier({ timeoutMs: BARRIER_MS_MAX, ...(signal && { signal }) });
  const { losses, refusal } = await withHostReports(deps, (reports) => {
    const clusterView = { registry: registry.state, membership: queries.membership };
    return runTimeSliced(
      forecast({ clusterView, at: clock.now(), random: new Prng(0) }, intent, reports),
      clock,
    );
  });
  if (context.review === "dry_run" && refusal !== null) throw AppError.of(refusal);
  enforceReview(context, { cluster: registry.state.cluster, losses });
}

/** Runs a forecast. A first pass finds the reports that it reads, so that only their hosts are asked. */
export async function withHostReports<T>(
  deps: Deps,
  run: (reports: HostReports) => T | Promise<T>,
): Promise<T> {
  const [nodes, hosts] = [new Set<string>(), new Set<string>()];
  const first = await run({
    isInGrace: (node, login) => isInGrace(deps, node, login),
    statusOf: (node) => void nodes.add(node),
    isOverridden(host) {
      hosts.add(host);
      return false;
    },
  });
  return nodes.size + hosts.size === 0 ? first : run(await fetchHostReports(deps, nodes, hosts));
}

/** Fetches the status of database nodes, and the settings of hosts. */
export async function fetchHostReports(
  deps: Deps,
  nodes: Iterable<string>,
  hosts: Iterable<string> = [],
): Promise<HostReports> {
  const { state } = deps.registry;
  const locations = nodeLocationsOf(state);
  const peers = new Set([...nodes].flatMap((node) => locations.get(node)?.peer ?? []));
  const [engines, described] = await Promise.all([
    deps.queries.engines?.of(peers),
    describeHosts(
      deps,
      [...hosts].flatMap((peer) => state.members.get(peer) ?? []),
    ),
  ]);
  const statuses = [...(engines?.values() ?? [])].flat();
  const settingsOf = (peer: string) =>
    described.hosts.find(({ host }) => host === state.members.get(peer)?.name)?.settings ?? [];
  return {
    isInGrace: (node, login) => isInGrace(deps, node, login),
    statusOf: (node) => statuses.find(({ uuid }) => uuid === node),
    isOverridden: (peer, key) =>
      settingsOf(peer).some((one) => one.key === key && HOST_ORIGINS.includes(one.origin)),
  };
}

function isInGrace({ queries, clock }: Deps, uuid: string, login: string): boolean {
  const node = nodeOf(queries.registry, uuid);
  const previous = node === undefined ? [] : extraLoginsOf(queries.logins.open(node)).previous;
  return previous.some(({ name, untilMs }) => name === login && untilMs > clock.now());
}
