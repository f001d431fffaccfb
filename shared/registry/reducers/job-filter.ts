import { Type } from "typebox";

import { JOB_FILTER_CHARS_MAX, JOB_FILTERS_MAX, JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { validateJobPredicates } from "#shared/registry/queries/job-filters.ts";
import { Count, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { FilterAction, JobPredicate } from "#shared/registry/records/job-filter.ts";
import { Reason } from "#shared/registry/records/job.ts";
import { done, refuse, recordSet, recordDeleted } from "./result-types.ts";
import { rule } from "./define-command.ts";

/** Creates or replaces a job filter. Jobs that this unblocks advance in a separate log entry. */
const setFilter = rule(
  {
    uuid: Uuid,
    priority: Count,
    predicates: Type.Array(JobPredicate, { maxItems: 16 }),
    action: FilterAction,
    most: Type.Optional(Type.Integer({ minimum: 1, maximum: JOBS_RUNNING_MAX })),
    reason: Type.Optional(Type.Array(Reason, { maxItems: 16 })),
  },
  (state, { uuid, priority, predicates, action, most = JOBS_RUNNING_MAX, reason = [] }) => {
    if (JSON.stringify(predicates).length > JOB_FILTER_CHARS_MAX)
      return refuse("too_large", { what: "a filter", limit_bytes: JOB_FILTER_CHARS_MAX });
    const error = validateJobPredicates(predicates);
    if (error !== null) return refuse("bad_request", { field: "predicates", rule: error });
    if (!state.jobFilters.has(uuid) && state.jobFilters.size >= JOB_FILTERS_MAX)
      return refuse("limit_reached", { what: "filters", limit: JOB_FILTERS_MAX });
    const watermark = state.nextJobId - 1;
    state.jobFilters.set(uuid, { uuid, watermark, priority, predicates, action, most, reason });
    return done([recordSet("jobFilters", uuid)]);
  },
);

const deleteFilter = rule({ uuid: Uuid }, (state, { uuid }) => {
  if (!state.jobFilters.delete(uuid)) return refuse("not_found", { what: `the filter ${uuid}` });
  return done([recordDeleted("jobFilters", uuid)]);
});

export const jobFilterRules = { "job_filter.set": setFilter, "job_filter.delete": deleteFilter };
