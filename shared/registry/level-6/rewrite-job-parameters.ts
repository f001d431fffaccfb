import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { maskedOperation } from "#shared/registry/queries/masked-operations.ts";
import { markClearText } from "#shared/registry/reducers/clear-text.ts";
import type { EntryContext } from "#shared/registry/reducers/define-command.ts";
import { putJob } from "#shared/registry/reducers/job-queue.ts";
import type { Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Masks the instances' parameters that jobs have recorded, and has each host erase them from its store. */
export function rewriteJobParameters(state: RegistryState, { index }: EntryContext): Touched[] {
  const touched: Touched[] = [];
  for (const job of state.jobs.values()) {
    const ops = job.ops.map(maskedOperation);
    if (canonicalJson(ops) !== canonicalJson(job.ops)) putJob({ state, touched }, { ...job, ops });
  }
  return touched.length === 0 ? [] : [...touched, ...markClearText(state, index)];
}
