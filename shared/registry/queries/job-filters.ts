import { byText } from "#shared/lib/order.ts";
import { FilterFault, matcherOf } from "#shared/lib/record-filter.ts";
import type { JobFilter, JobPredicate } from "#shared/registry/records/job-filter.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "jobFilters" | "jobs">;
type Meets = (job: Job) => boolean;

/** Maximum cached match results per job filter. */
const REMEMBERED_MAX = 1024;

/** Returns the job filters in evaluation order. */
export function filtersInOrder({ jobFilters }: Pick<State, "jobFilters">): readonly JobFilter[] {
  if (jobFilters.size === 0) return [];
  return [...jobFilters.values()].toSorted(
    (a, b) => a.priority - b.priority || a.watermark - b.watermark || byText(a.uuid, b.uuid),
  );
}

/** Returns the filter that applies to a job, or null. */
export function ruleFor(state: State, job: Job): JobFilter | null {
  return (
    filtersInOrder(state).find((rule) => rule.action !== "continue" && isUnder(state, rule, job)) ?? null
  );
}

/** Returns an error message for invalid predicates, or null. */
export function predicateFault(predicates: readonly JobPredicate[]): string | null {
  try {
    for (const one of predicates) meetsOf(one, 0);
    return null;
  } catch (error) {
    if (error instanceof FilterFault) return error.message;
    throw error;
  }
}

/** Match results per filter. They never go stale, because a job's operations and reasons are immutable. */
const FOUND = new WeakMap<
  JobFilter,
  { readonly meets: readonly Meets[]; readonly known: Map<number, boolean> }
>();

function isUnder({ jobs }: State, rule: JobFilter, job: Job): boolean {
  let found = FOUND.get(rule);
  if (found === undefined) {
    found = { meets: rule.predicates.map((one) => meetsOf(one, rule.watermark)), known: new Map() };
    FOUND.set(rule, found);
  }
  const { meets, known } = found;
  const before = known.get(job.id);
  if (before !== undefined) return before;
  if (known.size >= REMEMBERED_MAX) known.clear();
  const is = meets.every((one) => one(job));
  // Do not cache an unsubmitted job: its ID may go to a different job.
  if (jobs.has(job.id)) known.set(job.id, is);
  return is;
}

/** Throws `FilterFault` if the predicate is invalid. */
function meetsOf({ of, is }: JobPredicate, watermark: number): Meets {
  if (of === "jobid") {
    const matches = matcherOf(withWatermark(is, watermark), new Set(["id"]));
    return ({ id }) => matches(() => id);
  }
  if (of === "opcode") {
    const matches = matcherOf(is, null);
    return ({ ops }) =>
      ops.some((op) => matches((field) => (field === "OP_ID" ? op.name : op.params[field])));
  }
  const matches = matcherOf(is, new Set(["source", "reason", "timestamp"]));
  return ({ reason }) =>
    reason.some(({ source, text, at }) =>
      matches((field) => ({ source, reason: text, timestamp: at * 1_000_000 })[field]),
    );
}

function withWatermark(filter: unknown, watermark: number): unknown {
  if (filter === "watermark") return watermark;
  return Array.isArray(filter) ? filter.map((part) => withWatermark(part, watermark)) : filter;
}
