import { call, NoAnswer, type Answer, type Target } from "#agent/cli/client.ts";
import { table } from "#agent/cli/print.ts";
import {
  BootstrapAnswer,
  BootstrapRefusal,
  RecoveryOutline,
  type BootstrapStep,
  type RecoveryCopy,
} from "#shared/contract/bootstrap.ts";
import { checked } from "#shared/contract/check.ts";
import { visible } from "#shared/lib/visible.ts";

const PATH = "/v1/bootstrap";
/**
 * Long-poll timeout for the bootstrap status. State changes return immediately; step changes within a state appear
 * after at most this delay.
 */
const WAIT = "1s";
/** Timeout of a recovery dry run, which queries every listed agent for its copy of the registry. */
const SURVEY_MS_MAX = 300_000;

type Action = "create_cluster" | "join_cluster" | "recover_cluster";

/** The bootstrap status, or null if the host requires credentials, as it does once it is in a cluster. */
export type Standing = BootstrapAnswer | null;

/**
 * Starts a bootstrap and polls until it finishes, calling `onStep` when each step starts and ends. Rejects with
 * `NoAnswer` if a request is refused or fails.
 */
export async function runBootstrap(
  target: Target,
  action: Action,
  body: object,
  onStep: (step: BootstrapStep) => void,
): Promise<Standing> {
  const posted = await call(target, "POST", `${PATH}/${action}`, body);
  if (!isFine(posted)) throw refused(posted);
  const told = new Set<string>();
  for (let known = "initiated"; ;) {
    const now = await lookOn(target, known);
    if (now === null) return null;
    const { state, steps = [] } = now.bootstrap_status;
    for (const [at, step] of steps.entries()) {
      const news = `${at} ${step.name} ${step.state}`;
      if (told.has(news)) continue;
      told.add(news);
      onStep(step);
    }
    if (state === "completed" || state === "error" || state === "idle") return now;
    known = state;
  }
}

/**
 * Long-polls for a bootstrap state other than `known`. A poll started before the host joined returns only the state, so
 * a second, authenticated request fetches the steps and uid. If that fails, the state alone is enough.
 */
async function lookOn(target: Target, known: string): Promise<Standing> {
  const now = await readBootstrap(target, known);
  const status = now?.bootstrap_status;
  const bare = status?.state === "completed" && status.steps === undefined;
  return bare ? ((await readBootstrap(target).catch(() => null)) ?? now) : now;
}

/** Returns the bootstrap status. With `knownState`, waits briefly for the state to change first. */
export async function readBootstrap(target: Target, unlike?: string): Promise<Standing> {
  const query = unlike === undefined ? "" : `?wait=${WAIT}&state=${encodeURIComponent(unlike)}`;
  const answer = await call(target, "GET", `${PATH}${query}`);
  if (answer.status === 401) return null;
  if (!isFine(answer)) throw refused(answer);
  const found = checked(BootstrapAnswer, answer.json);
  if (found === null) throw new NoAnswer(`${target.url}${PATH} answered in an unknown form`);
  return found;
}

/** Performs a dry run of cluster recovery. Rejects with `NoAnswer` giving the reason if recovery would fail. */
export async function outlineRecovery(target: Target, body: object): Promise<RecoveryOutline> {
  const answer = await call(target, "POST", `${PATH}/validate/recover_cluster`, body, {
    timeoutMs: SURVEY_MS_MAX,
  });
  if (!isFine(answer)) throw refused(answer);
  const found = checked(RecoveryOutline, answer.json);
  if (found === null) throw new NoAnswer(`${target.url} answered in an unknown form`);
  return found;
}

/** Returns the bootstrap error as one line starting with its code, or null if there is none. */
export function failureOf(standing: Standing): string | null {
  if (standing === null || standing.bootstrap_status.state !== "error") return null;
  const { error_code = "internal_error", error_details } = standing.bootstrap_status;
  const { message = "no reason was given", replace_candidate } = error_details ?? {};
  const flag = replace_candidate === undefined ? "" : ` (here: --uid ${replace_candidate})`;
  return visible(`${error_code}: ${message}${flag}`);
}

/** Formats the outcome of a bootstrap that did not fail. */
export function outcomeText(standing: Standing): string {
  if (standing === null) return "this host is in a cluster: it asks for credentials now";
  const { bootstrap_status: status, local_node_info: node } = standing;
  if (status.state !== "completed") return stateText(standing);
  const uid = node?.uid ?? null;
  const where = uid === null ? "this host is in the cluster" : `this host is in the cluster as node ${uid}`;
  return status.reason === undefined ? where : visible(`${where}; ${status.reason}`);
}

/** Formats the bootstrap state and a table of its steps. */
export function standingText(standing: Standing): string {
  if (standing === null)
    return "this host is in a cluster and tells more to its users: give --user and --password-file";
  const { steps = [] } = standing.bootstrap_status;
  if (steps.length === 0) return stateText(standing);
  const rows = steps.map(({ name, state, start_time, end_time }) => [
    name,
    state,
    start_time ?? "-",
    end_time ?? "-",
  ]);
  return `${stateText(standing)}\n\n${table(["STEP", "STATE", "BEGAN", "ENDED"], rows)}`;
}

function stateText(standing: BootstrapAnswer): string {
  const { state, reason } = standing.bootstrap_status;
  const why = failureOf(standing) ?? reason;
  return why === undefined ? state : `${state} (${why})`;
}

export function stepText({ name, state }: BootstrapStep): string {
  return state === "running" ? `${name} …` : `${name} ${state}`;
}

/** Formats which registry copy a recovery would start from and what data may be lost. */
export function outlineText(outline: RecoveryOutline): string {
  const { candidates, chosen, incarnation, uid, rejoin, unreachable, losses } = outline;
  const rows = candidates.map((copy) =>
    copyRow(copy, copy.where === chosen.where && copy.source === chosen.source),
  );
  const head = ["", "COPY", "WHERE", "INCARNATION", "TERM", "INDEX", "LAST CHANGE", "AGE"];
  const lines = [
    table(head, rows),
    "",
    `This host would restart ${chosen.cluster_name} as node ${uid}, incarnation ${incarnation}. Nothing has been changed.`,
  ];
  if (rejoin.length > 0) {
    const names = rejoin.map((member) => `${member.name} (--uid ${member.uid})`).join(", ");
    lines.push(`These would have to join again, each in its own place: ${names}`);
  }
  for (const { address, cause } of unreachable) lines.push(`Not asked: ${address}: ${cause}`);
  for (const loss of losses) lines.push(`May be lost: ${loss}`);
  return lines.join("\n");
}

function copyRow(copy: RecoveryCopy, chosen: boolean): string[] {
  const { source, where, incarnation, term, index, time, age_ms } = copy;
  const age = age_ms === null ? "-" : `${Math.round(age_ms / 1000)} s`;
  return [chosen ? "*" : "", source, where, String(incarnation), String(term), String(index), time, age];
}

function isFine({ status }: Answer): boolean {
  return status >= 200 && status < 300;
}

function refused({ status, json, text }: Answer): NoAnswer {
  const body = checked(BootstrapRefusal, json);
  if (body === null) return new NoAnswer(`the agent answered ${status}: ${text.slice(0, 500)}`);
  return new NoAnswer(
    `${body.error_code}: ${body.error_details?.message ?? body.description ?? `status ${status}`}`,
  );
}
