import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import { formatSeconds } from "#shared/lib/duration.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { awaitedStep } from "#shared/registry/queries/jobs.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Job, JobTime } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { GROUP_NODES_TOPIC, SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

type State = Pick<RegistryState, "scalingGroups" | "groupNodes" | "instances" | "members">;
const LISTED_HOSTS_MAX = 3;

/** Sources of names in a job timeline. `instanceName` is the operation's instance, as named by the caller. */
type Names = Omit<State, "members"> & { readonly instanceName: unknown };

/** One human-readable entry in a job's timeline. Durations are in milliseconds. */
export interface TimelineEntry {
  readonly do: JobTime["do"];
  /** Index, within the job, of the operation that this timeline entry belongs to. */
  readonly op: number;
  readonly text: string;
  readonly beganAt: EpochMs;
  /** When the job timeline entry ended. Null while it is in progress. */
  readonly endedAt: EpochMs | null;
  /** Time that the job spent waiting in this timeline entry, with no known work in progress. */
  readonly waited: number;
  readonly ran: number;
  /** The host involved in a job timeline entry or, while it runs, the hosts that have not reported yet. */
  readonly host: string | null;
  /** Why the job timeline entry failed, unless its operation already reports the reason. */
  readonly error: Refusal | null;
}

/** Returns a job's timeline in start order. Scaling group nodes follow the step that waited for them. */
export function timelineOf(state: State, job: Job): readonly TimelineEntry[] {
  const nodes: TimelineEntry[] = [];
  const entries = (job.times ?? []).flatMap((time) => {
    const one = timelineEntryOf(state, job, time);
    if (time.do !== "node") return [one, ...nodes.splice(0)];
    nodes.push(one);
    return [];
  });
  // Append the timeline entries of group nodes whose waiting job step is no longer recorded.
  return [...entries, ...nodes];
}

/** Formats a job's timeline as log lines, omitting entries that took no time. */
export function timingLogLines(state: State, job: Job): readonly Job["log"][number][] {
  return (job.times ?? []).flatMap((time) => {
    const { serial } = time;
    if (serial === undefined) return [];
    const { op, text, endedAt, waited, ran, host, error } = timelineEntryOf(state, job, time);
    const on = host === null ? "" : ` on ${host}`;
    const first = waited > 0 && ran > 0 ? `, after waiting ${formatSeconds(waited)}` : "";
    const why = error === null ? "" : `: ${AppError.of(error).message}`;
    const line = `${text}: ${formatSeconds(ran > 0 ? ran : waited)}${on}${first}${why}`;
    return [{ serial, op, at: endedAt ?? job.receivedAt, text: line }];
  });
}

function timelineEntryOf(state: State, job: Job, time: JobTime): TimelineEntry {
  const { receivedAt, ops } = job;
  const { from = 0, ms = 0, open = false, op = 0, host = null, error = null } = time;
  const beganAt = epochMs(receivedAt + from);
  const { scalingGroups, groupNodes, instances } = state;
  const names = { scalingGroups, groupNodes, instances, instanceName: ops[op]?.params["instance_name"] };
  const ran = Math.min(ms, ranFor(time));
  return {
    do: time.do,
    op,
    text: describeEntry(names, time),
    beganAt,
    endedAt: open ? null : epochMs(beganAt + ms),
    waited: ms - ran,
    ran,
    host: open ? pendingHosts(state, job) : host,
    error,
  };
}

function pendingHosts({ members }: State, job: Job): string | null {
  const step = awaitedStep(job);
  if (step?.do !== "hosts") return null;
  const names = step.tasks.flatMap(({ peer, outcome }) =>
    outcome === null ? nameOf({ members }, peer) : [],
  );
  const more = names.length > LISTED_HOSTS_MAX ? ` and ${names.length - LISTED_HOSTS_MAX} more` : "";
  return names.length === 0 ? null : names.slice(0, LISTED_HOSTS_MAX).join(", ") + more;
}

function ranFor({ do: what, ms = 0, ran, error }: JobTime): number {
  if (what === "commands" || what === "node") return ms;
  // A host that never reported may not have started its task.
  return what === "hosts" ? (ran ?? (error === undefined ? ms : 0)) : 0;
}

function describeEntry(
  names: Names,
  { do: what, on = "", behind, field, hosts = 1, former, open }: JobTime,
): string {
  switch (what) {
    case "jobs":
      return `wait for job ${on}`;
    case "lock":
      return `wait for the lock on ${subjectOf(names, on)}, behind job ${behind}`;
    case "place":
      return `wait until fewer than ${JOBS_RUNNING_MAX} jobs are running`;
    case "filter":
      return `wait while job filter ${on} holds the job`;
    case "pause":
      return "pause, as planned";
    case "plan":
      return "wait for the job to be scheduled and planned";
    case "commands":
      return `change the registry (${on})`;
    case "until":
      return `wait ${describeCondition(names, on, field)}`;
    case "hosts":
      return `${TASK_DESCRIPTIONS[on] ?? on}${hosts === 1 || open === true ? "" : ` (the last of ${hosts} hosts)`}`;
    case "node":
      return `instance ${on}${former === undefined ? "" : `, moved from ${former}`}`;
  }
}

function describeCondition(names: Names, on: string, field: string | undefined): string {
  const subject = subjectOf(names, on);
  if (field === undefined) return `until ${subject} is deleted`;
  const [topic] = on.split("/");
  const text = CONDITIONS[`${topic} ${field}`];
  return text === undefined ? `for the ${field} of ${subject}` : text.replace("$", () => subject);
}

/** Descriptions of the conditions that a job can wait for, by registry topic and field. */
const CONDITIONS: Readonly<Record<string, string>> = {
  [`${SCALING_GROUPS_TOPIC} working`]: "for the instances of $",
  [`${SCALING_GROUPS_TOPIC} waiting`]: "until the instances leaving $ can be removed",
  [`${GROUP_NODES_TOPIC} work`]: "for $",
  "instances source": "until the disks of $ are copied",
  "jobs parent": "for the jobs that move the workloads",
  "instances host": "until $ has moved to its new host",
};

export const TASK_DESCRIPTIONS: Readonly<Record<string, string>> = {
  "host.renew_processes": "replace the outdated load balancer, proxy and watchdog",
  "instances.settle": "create, start or stop the instance",
  "instances.await-references": "wait for addresses and databases to accept connections",
  "instances.await-exit": "run before_release",
  "instances.prepare-image": "unpack the image",
  "volumes.make": "create the volume",
  "volumes.restore": "restore the volume from the backup",
  "volumes.hand-over": "move the volume",
  "instances.await-balancers": "wait until the load balancers are configured",
  "instances.await-health": "wait until the instance is healthy",
  "instances.snapshot": "back up the instance",
  "instances.restore": "restore the instance from the backup",
  "instances.restore-retained": "restore the retained files",
  "instances.delete-backup": "delete the instance's backup",
  "instances.migrate": "migrate the VM",
  "instances.catch-up": "resync the disk replica",
  "instances.verify": "validate the OS parameters",
  "instances.export": "export the instance",
  "instances.import": "import the disks from the export",
  "instances.remake": "replace lost disks with empty ones",
  "instances.prepare": "prepare the export to another cluster",
  "instances.send": "send the instance to another cluster",
  "instances.receive": "receive the disks from another cluster",
  "elastic.tell": "call the webhook",
  "databases.host": "start the database",
  "databases.join": "create the replica set",
  "databases.await_ready": "wait until the replica is ready",
  "databases.await_source": "wait until the database follows its source",
  "databases.export": "export the database",
  "databases.drop": "stop the database",
  "databases.judge": "validate the database options",
  "databases.change": "change the database in the registry",
  "databases.follow": "apply the change to the database",
  "databases.switch": "switch the primary to another replica",
  "databases.upgrade": "restart the database with the newest binary",
  "databases.complete_upgrade": "finalize the database upgrade",
  "databases.renew": "resync the database replica",
  "databases.backup": "back up the database",
  "databases.import": "import the data",
  "databases.restore": "restore the database",
  "backups.delete-incarnation": "delete the backups",
  "leftovers.delete": "delete the leftover",
  "agent.restart": "restart the agent",
  "registry.check": "check the copy of the registry",
  "storage.list": "list the storage",
  "storage.allow": "change the storage",
  "storage.repair": "repair the storage",
};

/** Converts a key such as `instances/UUID` to a display name, falling back to the id. */
function subjectOf({ instances, groupNodes, scalingGroups, instanceName }: Names, object: string): string {
  const [topic = "", id = ""] = object.split("/");
  switch (topic) {
    case "instances":
      return `instance ${instances.get(id)?.name ?? (typeof instanceName === "string" ? instanceName : id)}`;
    case GROUP_NODES_TOPIC:
      return `instance ${groupNodes.get(id)?.name ?? id}`;
    case SCALING_GROUPS_TOPIC:
      return `scaling group ${scalingGroups.get(id)?.name ?? id}`;
    case "messages":
      return `messages to scaling group ${scalingGroups.get(id)?.name ?? id}`;
    default:
      return object;
  }
}
