import { Type } from "typebox";

import {
  AnyObject,
  described,
  each,
  Integer,
  object,
  orNull,
  Text,
  Texts,
} from "#agent/api/openapi/operation.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { epochMs } from "#shared/lib/time.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import type { PendingNodeRemoval } from "#shared/registry/records/pending-group-node-removal.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";

import { projectOf, pythonTime, timeOf } from "./response-views.ts";
import { OWNED } from "./operation-docs.ts";

type State = Readonly<RegistryState>;

/** A Senlin action: a job, or the job's removal of one node that waits on a lifecycle hook. */
export interface Action {
  readonly id: string;
  /** The Senlin action name, such as `CLUSTER_RESIZE`. */
  readonly name: string;
  /** The id of the action's target; `of` is the target's name at submission. */
  readonly target: string;
  readonly of: string;
  readonly cluster: string | null;
  readonly status: Status;
  /** The job behind the action; for a child action, the parent's job. */
  readonly job: Job;
  readonly removal: PendingNodeRemoval | null;
}

const CLUSTER_ACTIONS = [
  "CREATE DELETE UPDATE RESIZE SCALE_OUT SCALE_IN ADD_NODES DEL_NODES REPLACE_NODES",
  "ATTACH_POLICY DETACH_POLICY UPDATE_POLICY CHECK RECOVER OPERATION",
];
const NODE_ACTIONS = "CREATE DELETE UPDATE JOIN LEAVE CHECK RECOVER OPERATION ADOPT";

/** All action names; list filters reject any other. */
export const CLUSTER_ACTION_NAMES = CLUSTER_ACTIONS.flatMap((names) => namesOf("CLUSTER", names));
export const ACTION_NAMES = [...CLUSTER_ACTION_NAMES, ...namesOf("NODE", NODE_ACTIONS)];

export const ActionView = object(
  {
    ...OWNED,
    ...each("id action target status_reason", Text),
    status: Type.Enum([
      "READY",
      "RUNNING",
      "WAITING",
      "WAITING_LIFECYCLE_COMPLETION",
      "SUCCEEDED",
      "FAILED",
      "CANCELLED",
    ]),
    ...each("start_time end_time", described(orNull(Type.Number()), "Seconds since the epoch.")),
    ...each("outputs data", AnyObject),
    ...each("depends_on depended_by", Texts),
  },
  { cause: Text, inputs: AnyObject, timeout: Integer, cluster_id: described(Text, "Since 1.14.") },
);
export const EventView = object({
  ...each("id action oid oname otype project user status_reason timestamp", Text),
  level: Type.Enum(["INFO", "WARNING", "ERROR"]),
  status: Type.Enum(["start", "end", "error"]),
  cluster_id: orNull(Text),
  cluster: orNull(AnyObject),
});

function namesOf(target: "CLUSTER" | "NODE", names: string): readonly string[] {
  return names.split(" ").map((name) => `${target}_${name}`);
}

const STATUSES = {
  queued: "READY",
  waiting: "READY",
  running: "RUNNING",
  canceling: "RUNNING",
  success: "SUCCEEDED",
  error: "FAILED",
  canceled: "CANCELLED",
} as const;

type Status = (typeof STATUSES)[Job["status"]] | "WAITING" | "WAITING_LIFECYCLE_COMPLETION";

/** Converts a job to a Senlin action; null for jobs of other APIs. */
function actionOf({ scalingGroups }: Pick<State, "scalingGroups">, job: Job): Action | null {
  const [op] = job.ops;
  if (op === undefined || !/^(?:CLUSTER|NODE)_/.test(op.name)) return null;
  const { id, target, of, cluster: known } = op.params;
  if (typeof id !== "string" || typeof target !== "string") return null;
  const cluster = typeof known === "string" ? known : null;
  const owner = cluster === null ? undefined : scalingGroups.get(cluster);
  const waits = owner?.action === id && owner.waiting > 0;
  const status = waits && job.status === "running" ? "WAITING" : STATUSES[job.status];
  return { id, name: op.name, target, of: String(of), cluster, status, job, removal: null };
}

/** Builds the child action for a node that waits on a lifecycle hook. */
function childActionOf(
  { groupNodes }: Pick<State, "groupNodes">,
  removal: PendingNodeRemoval,
  { job }: Action,
): Action {
  const { id, node, name: of, cluster, destroys, waits } = removal;
  const name = destroys ? "NODE_DELETE" : "NODE_LEAVE";
  const isGone = !waits && groupNodes.get(node)?.cluster !== cluster;
  const parent = STATUSES[job.status];
  const open = waits ? "WAITING_LIFECYCLE_COMPLETION" : "RUNNING";
  const left = hasEnded(job) ? (parent === "SUCCEEDED" ? "FAILED" : parent) : open;
  return { id, name, target: node, of, cluster, status: isGone ? "SUCCEEDED" : left, job, removal };
}

/** Registry topics that actions derive from, for blocking reads. */
export const ACTION_TOPICS = ["jobs", "departures", SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC] as const;

export function actionsOf(
  state: Pick<State, "jobs" | "departures" | "scalingGroups" | "groupNodes">,
): ReadonlyMap<string, Action> {
  const all = [...state.jobs.values()].flatMap((job) => actionOf(state, job) ?? []);
  const actions = new Map(all.map((action) => [action.id, action]));
  for (const removal of state.departures.values()) {
    const parent = actions.get(removal.action);
    if (parent !== undefined) actions.set(removal.id, childActionOf(state, removal, parent));
  }
  return actions;
}

function dependenciesOf({ departures }: State, { id, status, removal }: Action) {
  const children = [...departures.values()].filter(({ action, waits }) => waits && action === id);
  return {
    depended_by: status === "WAITING_LIFECYCLE_COMPLETION" ? [removal?.action] : [],
    depends_on: status === "WAITING" ? children.map((one) => one.id).sort(byText) : [],
  };
}

function reasonOf({ id, name, status, job }: Action): string {
  if (status === "SUCCEEDED") return "Action completed successfully.";
  if (job.status === "canceled") return "Action execution cancelled";
  if (!hasEnded(job)) return "The action is being processed.";
  const refusal = job.ops[0]?.error ?? null;
  if (refusal === null) return "";
  const error = AppError.of(refusal);
  const wait = isKind(error, "change_refused") ? error.facts.wait : undefined;
  // An update waits for its nodes to run, and fails if one gets the status `error`.
  if (wait === "failed" && name === "CLUSTER_UPDATE") return "Failed in updating nodes.";
  return wait === "timed_out" ? `${name} [${id.slice(0, 8)}] timeout` : error.message;
}

/** Returns a name such as `attach_policy_7d85…`, from the action type and target id. */
function titleOf({ name, target }: Action): string {
  const verb = name.endsWith("_POLICY") ? name.replace("CLUSTER_", "") : name;
  return `${verb.toLowerCase()}_${target.slice(0, 8)}`;
}

export function toAction(
  state: State,
  action: Action,
  { includesClusterId }: { readonly includesClusterId: boolean },
) {
  const { id, name, target, cluster, job } = action;
  const params = job.ops[0]?.params ?? {};
  const seconds = (at: number | null): number | null => (at === null ? null : at / 1000);
  return {
    action: name,
    cause: action.removal === null ? params["cause"] : "Derived Action with Lifecycle Hook",
    ...(includesClusterId ? { cluster_id: cluster ?? "" } : {}),
    created_at: timeOf(job.receivedAt),
    data: {},
    ...dependenciesOf(state, action),
    end_time: seconds(job.endedAt),
    id,
    inputs: action.removal === null ? params["inputs"] : {},
    interval: -1,
    name: titleOf(action),
    outputs: {},
    owner: null,
    project: projectOf(state),
    start_time: seconds(job.startedAt),
    status: action.status,
    status_reason: reasonOf(action),
    target,
    timeout: params["timeoutS"],
    updated_at: null,
    user: job.by,
  };
}

/** A Senlin event: the beginning or the end of an action. */
export interface Event {
  readonly id: string;
  readonly at: number;
  readonly level: "INFO" | "WARNING" | "ERROR";
  readonly status: "start" | "end" | "error";
  readonly reason: string;
  readonly action: Action;
}

export const LEVELS = ["CRITICAL", "ERROR", "WARNING", "INFO", "DEBUG"] as const;

/** Derives events from jobs, so an event exists as long as its job is retained. */
export function eventsOf(state: Parameters<typeof actionsOf>[0]): ReadonlyMap<string, Event> {
  const events = new Map<string, Event>();
  const add = (event: Omit<Event, "id">, index: number): void => {
    const id = deterministicId("event", event.action.id, index);
    events.set(id, { ...event, id });
  };
  for (const action of actionsOf(state).values()) {
    if (action.removal !== null) continue;
    const { startedAt, endedAt, status } = action.job;
    if (startedAt !== null)
      add({ at: startedAt, level: "INFO", status: "start", reason: action.id.slice(0, 8), action }, 0);
    if (endedAt === null) continue;
    const succeeded = status === "success";
    const level = succeeded ? "INFO" : status === "canceled" ? "WARNING" : "ERROR";
    add({ at: endedAt, level, status: succeeded ? "end" : "error", reason: reasonOf(action), action }, 1);
  }
  return events;
}

export function toEvent(
  state: State,
  { id, at, level, status, reason, action }: Event,
  { omitsCluster }: { readonly omitsCluster: boolean },
) {
  const cluster = action.cluster === null ? undefined : state.scalingGroups.get(action.cluster);
  return {
    action: action.name,
    cluster:
      cluster === undefined || omitsCluster
        ? null
        : {
            config: cluster.config,
            created_at: pythonTime(cluster.createdAt),
            data: {},
            dependents: {},
            desired_capacity: cluster.desired,
            domain: null,
            id: cluster.id,
            init_at: pythonTime(cluster.initAt),
            max_size: cluster.maxSize,
            meta_data: cluster.metadata,
            min_size: cluster.minSize,
            name: cluster.name,
            next_index: cluster.nextIndex,
            parent: null,
            profile_id: cluster.profile,
            project: projectOf(state),
            status: cluster.status.toUpperCase(),
            status_reason: cluster.reason,
            timeout: cluster.timeoutS,
            updated_at: pythonTime(cluster.updatedAt),
            user: cluster.by,
          },
    cluster_id: cluster?.id ?? null,
    id,
    level,
    meta_data: {},
    oid: action.target,
    oname: action.of,
    otype: typeOf(action),
    project: projectOf(state),
    status,
    status_reason: reason,
    timestamp: timeOf(epochMs(at))?.replace("Z", "+00:00"),
    user: action.job.by,
  };
}

export function typeOf({ name }: Action): string {
  return name.startsWith("NODE_") ? "NODE" : "CLUSTER";
}
