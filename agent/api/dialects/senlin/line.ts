import type { JobWish } from "#shared/jobs/wish.ts";
import { lineOf, orderWish, type ElasticOrder, type Subject, type Wanted } from "#shared/elastic/orders.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { refusal } from "./errors.ts";

/** Retry-After value for a full queue. */
const RETRY_AFTER_S = 5;

interface Wait {
  readonly order: ElasticOrder;
  readonly subject: Subject;
  /** Limit on the cluster's queued actions of any kind; `what` names them in the error. */
  readonly most: number;
  readonly what: string;
}

/** Builds a job that is planned once earlier actions on its cluster finish. It stays queued however long that takes. */
export function inLine(
  registry: Readonly<RegistryState>,
  wanted: Wanted,
  cluster: Pick<ElasticCluster, "id" | "name">,
  { order, subject, most, what }: Wait,
): JobWish {
  const line = lineOf(cluster);
  const waiting = liveJobs(registry).filter(({ locks }) =>
    locks.some(({ object }) => object === line.object),
  );
  if (waiting.length >= most) {
    const why = `${waiting.length} ${what} wait for the cluster '${cluster.name}' already.`;
    throw refusal("ActionConflict", why, RETRY_AFTER_S);
  }
  return { ...orderWish(wanted, subject, order), locks: [line] };
}
