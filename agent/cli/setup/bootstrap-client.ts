import { call, CliError, type ApiResponse, type Target } from "#agent/cli/client/api-client.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import {
  BootstrapResponse,
  BootstrapErrorBody,
  RecoveryOutline,
  type BootstrapStep,
  type RecoveryCopy,
} from "#shared/contract/bootstrap.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const PATH = "/v1/bootstrap";
/**
 * Long-poll timeout for the bootstrap status. State changes return immediately; step changes within a state appear
 * after at most this delay.
 */
const LONG_POLL_WAIT = "1s";
/** Timeout of a recovery dry run, which queries every listed agent for its copy of the registry. */
const RECOVERY_PREVIEW_MS_MAX = 300_000;

type Action = "create_cluster" | "join_cluster" | "recover_cluster";

/** The bootstrap status, or null if the host requires credentials, as it does once it is in a cluster. */
export type BootstrapProgress = BootstrapResponse | null;

/** Starts a bootstrap and polls until it finishes, calling `onStep` when each step starts and ends. */
export async function runBootstrap(
  target: Target,
  action: Action,
  body: object,
  onStep: (step: BootstrapStep) => void,
): Promise<BootstrapProgress> {
  const posted = await call(target, "POST", `${PATH}/${action}`, body);
  if (!isSuccess(posted)) throw toError(posted);
  const reported = new Set<string>();
  for (let known = "initiated"; ;) {
    const progress = await waitForStateChange(target, known);
    if (progress === null) return null;
    const { state, steps = [] } = progress.bootstrap_status;
    for (const [at, step] of steps.entries()) {
      const stepKey = `${at} ${step.name} ${step.state}`;
      if (reported.has(stepKey)) continue;
      reported.add(stepKey);
      onStep(step);
    }
    if (state === "completed" || state === "error" || state === "idle") return progress;
    known = state;
  }
}

/**
 * Long-polls for a bootstrap state other than `known`. A poll started before the host joined returns only the state, so
 * a second, authenticated request fetches the steps and uid. If that fails, the state alone is enough.
 */
async function waitForStateChange(target: Target, known: string): Promise<BootstrapProgress> {
  const progress = await readBootstrap(target, known);
  const status = progress?.bootstrap_status;
  const bare = status?.state === "completed" && status.steps === undefined;
  return bare ? ((await readBootstrap(target).catch(() => null)) ?? progress) : progress;
}

/** Returns the bootstrap status. With `knownState`, waits briefly for the state to change first. */
export async function readBootstrap(target: Target, knownState?: string): Promise<BootstrapProgress> {
  const query =
    knownState === undefined ? "" : `?wait=${LONG_POLL_WAIT}&state=${encodeURIComponent(knownState)}`;
  const response = await call(target, "GET", `${PATH}${query}`);
  if (response.status === 401) return null;
  if (!isSuccess(response)) throw toError(response);
  const found = validOrNull(BootstrapResponse, response.json);
  if (found === null) throw new CliError(`${target.url}${PATH} returned a response in an unexpected format`);
  return found;
}

/** Performs a dry run of cluster recovery. Rejects with `CliError` giving the reason if recovery would fail. */
export async function previewRecovery(target: Target, body: object): Promise<RecoveryOutline> {
  const response = await call(target, "POST", `${PATH}/validate/recover_cluster`, body, {
    timeoutMs: RECOVERY_PREVIEW_MS_MAX,
  });
  if (!isSuccess(response)) throw toError(response);
  const found = validOrNull(RecoveryOutline, response.json);
  if (found === null) throw new CliError(`${target.url} returned a response in an unexpected format`);
  return found;
}

/**
 * Prints the doubts about the backup that a recovery from a store is about to take. They come from a dry run, because
 * the recovery's own status may need credentials. The recovery itself reports what makes the dry run fail.
 */
export async function warnAboutStoredBackup(target: Target, body: object): Promise<void> {
  const outline = await previewRecovery(target, body).catch((error: unknown) => {
    if (error instanceof CliError) return null;
    throw error;
  });
  for (const warning of outline?.warnings ?? []) printError(`warning: ${warning}`);
}

/** Returns the bootstrap error as one line starting with its code, or null if there is none. */
export function failureOf(progress: BootstrapProgress): string | null {
  if (progress === null || progress.bootstrap_status.state !== "error") return null;
  const { error_code = "internal_error", error_details } = progress.bootstrap_status;
  const { message = "no reason was given", replace_candidate } = error_details ?? {};
  const flag = replace_candidate === undefined ? "" : ` (use --uid ${replace_candidate})`;
  return escapeControls(`${error_code}: ${message}${flag}`);
}

/** Formats the outcome of a bootstrap that did not fail. */
export function outcomeText(progress: BootstrapProgress): string {
  if (progress === null) return "this host is in a cluster and now requires credentials";
  const { bootstrap_status: status, local_node_info: node } = progress;
  if (status.state !== "completed") return stateText(progress);
  const uid = node?.uid ?? null;
  const where = uid === null ? "this host is in the cluster" : `this host is in the cluster with uid ${uid}`;
  return status.reason === undefined ? where : escapeControls(`${where}; ${status.reason}`);
}

export function formatBootstrapProgress(progress: BootstrapProgress): string {
  if (progress === null)
    return "this host is in a cluster; specify --user and --password-file to see details";
  const { steps = [] } = progress.bootstrap_status;
  if (steps.length === 0) return stateText(progress);
  const rows = steps.map(({ name, state, start_time, end_time }) => [
    name,
    state,
    start_time ?? "-",
    end_time ?? "-",
  ]);
  return `${stateText(progress)}\n\n${table(["STEP", "STATE", "STARTED", "ENDED"], rows)}`;
}

function stateText(progress: BootstrapResponse): string {
  const { state, reason } = progress.bootstrap_status;
  const why = failureOf(progress) ?? reason;
  return why === undefined ? state : `${state} (${why})`;
}

const STEP_TITLES: Readonly<Record<string, string>> = {
  preflight: "checking this host",
  hash: "hashing the password",
  found: "creating the registry",
  commit: "saving the cluster",
  contact: "contacting the cluster",
  authenticate: "authenticating",
  admit: "joining",
  catch_up: "copying the registry",
  survey: "comparing the copies of the registry",
  backup: "backing up the local registry",
  write: "writing the recovered registry",
  start: "starting the cluster",
};

export function stepText({ name, state }: BootstrapStep): string {
  const title = STEP_TITLES[name] ?? name;
  return state === "running" ? `${title} …` : `${title}: ${state}`;
}

export function formatRecoveryPreview(outline: RecoveryOutline): string {
  const { candidates, chosen, incarnation, uid, rejoin, unreachable, losses } = outline;
  const rows = candidates.map((copy) =>
    copyRow(copy, copy.where === chosen.where && copy.source === chosen.source),
  );
  const head = ["", "SOURCE", "LOCATION", "INCARNATION", "TERM", "INDEX", "LAST CHANGE", "AGE"];
  const lines = [
    table(head, rows),
    "",
    `This host (uid ${uid}) would recover cluster ${chosen.cluster_name} as incarnation ${incarnation}. Nothing has been changed.`,
  ];
  if (rejoin.length > 0) {
    const names = rejoin.map((member) => `${member.name} (--uid ${member.uid})`).join(", ");
    lines.push(`These hosts would have to rejoin, each with its previous uid: ${names}`);
  }
  for (const { address, cause } of unreachable) lines.push(`Could not query ${address}: ${cause}`);
  for (const loss of losses) lines.push(`May be lost: ${loss}`);
  for (const warning of outline.warnings ?? []) lines.push(escapeControls(`warning: ${warning}`));
  return lines.join("\n");
}

function copyRow(copy: RecoveryCopy, chosen: boolean): string[] {
  const { source, where, incarnation, term, index, time, age_ms } = copy;
  const age = age_ms === null ? "-" : `${Math.round(age_ms / 1000)} s`;
  return [chosen ? "*" : "", source, where, String(incarnation), String(term), String(index), time, age];
}

function isSuccess({ status }: ApiResponse): boolean {
  return status >= 200 && status < 300;
}

function toError({ status, json, text }: ApiResponse): CliError {
  const body = validOrNull(BootstrapErrorBody, json);
  if (body === null) return new CliError(`the agent returned HTTP ${status}: ${text.slice(0, 500)}`);
  return new CliError(
    `${body.error_code}: ${body.error_details?.message ?? body.description ?? `status ${status}`}`,
  );
}
