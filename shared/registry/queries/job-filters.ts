import { byText } from "#shared/lib/canonical-json.ts";
import { filterBudget, FilterError, matcherOf, type ChargeCost } from "#shared/lib/ganeti-query-filter.ts";
import { re2PredicatesOf } from "#shared/registry/level-6/rewrite-job-filters.ts";
import type { JobFilter, JobPredicate } from "#shared/registry/records/job-filter.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "level" | "jobFilters" | "jobs">;
type JobMatcher = (job: Job) => boolean;

const CACHED_MATCHES_MAX = 1024;
/** Work budget for compiling a new job filter. */
const COMPARISONS_MAX = 20_000_000;

export function filtersInOrder({ jobFilters }: Pick<State, "jobFilters">): readonly JobFilter[] {
  if (jobFilters.size === 0) return [];
  return [...jobFilters.values()].toSorted(
    (a, b) => a.priority - b.priority || a.watermark - b.watermark || byText(a.uuid, b.uuid),
  );
}

export function matchingJobFilter(state: State, job: Job): JobFilter | null {
  return (
    filtersInOrder(state).find((rule) => rule.action !== "continue" && matchesFilter(state, rule, job)) ??
    null
  );
}

export function validateJobPredicates(predicates: readonly JobPredicate[]): string | null {
  const spend = filterBudget(COMPARISONS_MAX);
  try {
    for (const one of predicates) compilePredicate(one, 0, spend);
    return null;
  } catch (error) {
    if (error instanceof FilterError) return error.message;
    throw error;
  }
}

/** Caches which jobs match each job filter. Never stale, since a job's operations and reasons are immutable. */
const MATCH_CACHE = new WeakMap<
  JobFilter,
  { readonly matchers: readonly JobMatcher[]; readonly results: Map<number, boolean> }
>();

function matchesFilter(state: State, rule: JobFilter, job: Job): boolean {
  let found = MATCH_CACHE.get(rule);
  if (found === undefined) {
    found = {
      matchers: re2PredicatesOf(state, rule).map((one) => compilePredicate(one, rule.watermark, null)),
      results: new Map(),
    };
    MATCH_CACHE.set(rule, found);
  }
  const { matchers, results } = found;
  const before = results.get(job.id);
  if (before !== undefined) return before;
  if (results.size >= CACHED_MATCHES_MAX) results.clear();
  const isMatch = matchers.every((one) => one(job));
  // Do not cache the filter match of an unsubmitted job: its ID may go to a different job.
  if (state.jobs.has(job.id)) results.set(job.id, isMatch);
  return isMatch;
}

/** Compiles one predicate of a job filter. Throws `FilterError` if it is invalid. */
function compilePredicate({ of, is }: JobPredicate, watermark: number, spend: ChargeCost | null): JobMatcher {
  if (of === "jobid") {
    const matches = matcherOf(withWatermark(is, watermark), new Set(["id"]), spend);
    return ({ id }) => matches(() => id);
  }
  if (of === "opcode") {
    const matches = matcherOf(is, null, spend);
    return ({ ops }) =>
      ops.some((op) => matches((field) => (field === "OP_ID" ? op.name : op.params[field])));
  }
  const matches = matcherOf(is, new Set(["source", "reason", "timestamp"]), spend);
  return ({ reason }) =>
    reason.some(({ source, text, at }) =>
      matches((field) => ({ source, reason: text, timestamp: at * 1_000_000 })[field]),
    );
}

function withWatermark(filter: unknown, watermark: number): unknown {
  if (filter === "watermark") return watermark;
  return Array.isArray(filter) ? filter.map((part) => withWatermark(part, watermark)) : filter;
}
