import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import { inSeconds } from "#shared/lib/duration.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { awaitedStep } from "#shared/registry/queries/jobs.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Job, JobTime } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "elasticClusters" | "elasticNodes" | "instances" | "members">;
/** As many hosts are named that have not answered yet. */
const NAMED_MAX = 3;

/** What texts take names from; `called`: the instance that an operation is about, as its caller named it. */
type Names = Omit<State, "members"> & { readonly called: unknown };

/** What a part of a job's time went into, for people. Milliseconds. */
export interface ShownTime {
  readonly do: JobTime["do"];
  /** The place of its operation. */
  readonly op: number;
  readonly text: string;
  readonly beganAt: EpochMs;
  /** Null: it goes on. */
  readonly endedAt: EpochMs | null;
  /** Nothing was done meanwhile, as far as the cluster knows. */
  readonly waited: number;
  readonly ran: number;
  /** While it goes on: those that have not answered. */
  readonly host: string | null;
  /** Why it failed, unless its operation says so. */
  readonly error: Refusal | null;
}

/** In the order in which it began: a node of an elastic cluster stands after the step that has waited for it. */
export function shownTimes(state: State, job: Job): readonly ShownTime[] {
  const nodes: ShownTime[] = [];
  const shown = (job.times ?? []).flatMap((time) => {
    const one = shownTime(state, job, time);
    if (time.do !== "node") return [one, ...nodes.splice(0)];
    nodes.push(one);
    return [];
  });
  // That step may be forgotten.
  return [...shown, ...nodes];
}

/** The same as lines of the job's log; what took no time has none. */
export function timeLines(state: State, job: Job): readonly Job["log"][number][] {
  return (job.times ?? []).flatMap((time) => {
    const { serial } = time;
    if (serial === undefined) return [];
    const { op, text, endedAt, waited, ran, host, error } = shownTime(state, job, time);
    const on = host === null ? "" : ` on ${host}`;
    const first = waited > 0 && ran > 0 ? `, after ${inSeconds(waited)}` : "";
    const why = error === null ? "" : `: ${AppError.of(error).message}`;
    const line = `${text}: ${inSeconds(ran > 0 ? ran : waited)}${on}${first}${why}`;
    return [{ serial, op, at: endedAt ?? job.receivedAt, text: line }];
  });
}

function shownTime(state: State, job: Job, time: JobTime): ShownTime {
  const { receivedAt, ops } = job;
  const { from = 0, ms = 0, open = false, op = 0, host = null, error = null } = time;
  const beganAt = epochMs(receivedAt + from);
  const { elasticClusters, elasticNodes, instances } = state;
  const names = { elasticClusters, elasticNodes, instances, called: ops[op]?.params["instance_name"] };
  const ran = Math.min(ms, ranFor(time));
  return {
    do: time.do,
    op,
    text: textOf(names, time),
    beganAt,
    endedAt: open ? null : epochMs(beganAt + ms),
    waited: ms - ran,
    ran,
    host: open ? silentHosts(state, job) : host,
    error,
  };
}

function silentHosts({ members }: State, job: Job): string | null {
  const step = awaitedStep(job);
  if (step?.do !== "hosts") return null;
  const names = step.tasks.flatMap(({ peer, outcome }) =>
    outcome === null ? nameOf({ members }, peer) : [],
  );
  const more = names.length > NAMED_MAX ? ` and ${names.length - NAMED_MAX} more` : "";
  return names.length === 0 ? null : names.slice(0, NAMED_MAX).join(", ") + more;
}

function ranFor({ do: what, ms = 0, ran, error }: JobTime): number {
  if (what === "commands" || what === "node") return ms;
  // A host that has told nothing may never have begun.
  return what === "hosts" ? (ran ?? (error === undefined ? ms : 0)) : 0;
}

/** What is done or waited for, to be read with the time that it took. */
function textOf(
  names: Names,
  { do: what, on = "", behind, field, hosts = 1, former, open }: JobTime,
): string {
  switch (what) {
    case "jobs":
      return `wait for job ${on}`;
    case "lock":
      return `wait for the lock of ${subjectOf(names, on)}, behind job ${behind}`;
    case "place":
      return `wait until fewer than ${JOBS_RUNNING_MAX} jobs are at work`;
    case "filter":
      return `wait, as the filter ${on} wants it`;
    case "pause":
      return "pause, as planned";
    case "plan":
      return "wait for its turn and a plan";
    case "commands":
      return `change the registry (${on})`;
    case "until":
      return `wait ${awaited(names, on, field)}`;
    case "hosts":
      return `${WORKS[on] ?? on}${hosts === 1 || open === true ? "" : ` (the last of ${hosts} hosts)`}`;
    case "node":
      return `node ${on}${former === undefined ? "" : `, moved from ${former}`}`;
  }
}

function awaited(names: Names, on: string, field: string | undefined): string {
  const subject = subjectOf(names, on);
  if (field === undefined) return `until ${subject} is gone`;
  const [topic] = on.split("/");
  const text = CONDITIONS[`${topic} ${field}`];
  return text === undefined ? `for the ${field} of ${subject}` : text.replace("$", () => subject);
}

/** By topic and field. */
const CONDITIONS: Readonly<Record<string, string>> = {
  "elasticClusters working": "for the nodes of $",
  "elasticClusters waiting": "until the nodes that leave $ may go",
  "elasticNodes work": "for $",
  "instances host": "until $ has come to its new host",
};

/** What hosts do, by the name of the work. */
export const WORKS: Readonly<Record<string, string>> = {
  "instances.settle": "make, start or stop the instance",
  "instances.migrate": "send the machine",
  "instances.catch-up": "bring its replica up to date",
  "instances.verify": "have the OS definition check the parameters",
  "instances.export": "export the instance",
  "instances.import": "take the disks from the export",
  "instances.remake": "make lost disks anew",
  "instances.prepare": "prepare the export to another cluster",
  "instances.send": "send the instance to another cluster",
  "instances.receive": "take the disks from another cluster",
  "elastic.tell": "tell the webhook",
  "databases.host": "start the database",
  "databases.join": "make the replica set of its databases",
  "databases.drop": "end the database",
  "databases.judge": "ask the database whether it takes the options",
  "databases.change": "change the database in the registry",
  "databases.follow": "follow the change",
  "databases.switch": "hand the writes to another copy",
  "databases.upgrade": "restart the database with the newest program",
  "databases.complete_upgrade": "take over what older programs have left",
  "databases.renew": "make the database anew",
  "databases.backup": "back up the database",
  "databases.restore": "restore the database",
  "registry.check": "check the copy of the registry",
  "storage.list": "list the storage",
  "storage.allow": "change the storage",
  "storage.repair": "repair the storage",
};

/** `instances/UUID` by its name, as far as that is known (still). */
function subjectOf({ instances, elasticNodes, elasticClusters, called }: Names, object: string): string {
  const [topic = "", id = ""] = object.split("/");
  switch (topic) {
    case "instances":
      return `instance ${instances.get(id)?.name ?? (typeof called === "string" ? called : id)}`;
    case "elasticNodes":
      return `node ${elasticNodes.get(id)?.name ?? id}`;
    case "elasticClusters":
      return `cluster ${elasticClusters.get(id)?.name ?? id}`;
    case "messages":
      return `messages to cluster ${elasticClusters.get(id)?.name ?? id}`;
    default:
      return object;
  }
}
