import { Type, type Static } from "typebox";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { commands, failedPlan, PLAN_MS_MAX, type InstancePlan } from "#shared/instances/job-steps.ts";
import {
  INSTANCE_ORDERS,
  instanceSteps,
  type InstanceOrder,
} from "#shared/instances/leader-placement-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { isRecord } from "#shared/lib/json.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { tryCommand } from "#shared/registry/command-catalog.ts";
import { JOB_CHARS_MAX, JOB_LOG_CHARS_MAX, JOB_REPORT_LINES_MAX } from "#shared/registry/limits.ts";
import type { Stage } from "#shared/registry/records/job.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";

// Creates a manifest's new instances side by side. Whatever an instance must wait for is a stage of its own, so
// consecutive creations are independent.

/** Each instance gets a line in the job's log. */
const BATCH_SIZE_MAX = JOB_REPORT_LINES_MAX;
/** Leaves room for the steps that the orders become. */
const BATCH_CHARS_MAX = JOB_CHARS_MAX / 2;

export const CreationBatch = Type.Object({
  what: Type.Literal("create_instances"),
  orders: Type.Array(Type.Unsafe<InstanceOrder>(INSTANCE_ORDERS.create_instance), {
    maxItems: BATCH_SIZE_MAX,
  }),
});
export type CreationBatch = Static<typeof CreationBatch>;

/** Merges consecutive stages that each create one instance. */
export function withCreationBatches(stages: Stage[]): Stage[] {
  const batches: { text: string; readonly first: Stage; readonly orders: unknown[]; chars: number }[] = [];
  for (const stage of stages) {
    const order = creationIn(stage);
    const [last, chars] = [batches.at(-1), order === null ? Infinity : JSON.stringify(order).length];
    const text = `${last?.text}\n${stage.text}`;
    if (
      last &&
      last.chars + chars <= BATCH_CHARS_MAX &&
      last.orders.length < BATCH_SIZE_MAX &&
      text.length <= JOB_LOG_CHARS_MAX
    ) {
      last.orders.push(order);
      last.chars += chars;
      last.text = text;
    } else batches.push({ text: stage.text, first: stage, orders: [order], chars });
  }
  return batches.map(({ text, first, orders }) =>
    orders.length === 1
      ? first
      : {
          text,
          steps: [{ do: "plan", order: { what: "create_instances", orders }, timeout_ms: PLAN_MS_MAX }],
        },
  );
}

function creationIn({ steps: [step, other] }: Stage): object | null {
  const order = other === undefined && isRecord(step) ? step["order"] : null;
  return isRecord(order) && order["what"] === "create_instance" ? order : null;
}

/** Plans each creation on top of the earlier ones. If one cannot be made, the job fails after those before it. */
export function creationBatchPlan(
  view: ClusterView,
  { orders }: CreationBatch,
  at: EpochMs,
): Pick<InstancePlan, "steps" | "log"> {
  const transaction = beginTransaction(view.registry);
  const [merged, log]: [StepSpec[], string[]] = [[], []];
  try {
    for (const order of orders) {
      const plan = instanceSteps({ ...view, registry: transaction.state }, order);
      const [first] = plan.steps;
      if (first?.do !== "commands") return { steps: [...merged, ...plan.steps], log };
      const [refusal] = first.commands.flatMap((command) => tryCommand(transaction.state, command, at) ?? []);
      if (refusal !== undefined) return { steps: [...merged, ...failedPlan(refusal).steps], log };
      for (const [i, step] of plan.steps.filter((one) => one.do !== "answer").entries())
        merged[i] = together(merged[i], step);
      log.push(...plan.log.slice(0, 1));
    }
    return { steps: merged, log };
  } finally {
    transaction.rollback();
  }
}

/** All creations have the same steps in the same order; a disk replica only adds one at the end. */
function together(a: StepSpec | undefined, b: StepSpec): StepSpec {
  if (a === undefined) return b;
  if (a.do === "commands" && b.do === "commands") return commands(...a.commands, ...b.commands);
  if (a.do === "hosts" && b.do === "hosts" && a.work === b.work)
    return { ...a, tasks: [...a.tasks, ...b.tasks] };
  throw new Error("the steps that create two instances differ");
}
