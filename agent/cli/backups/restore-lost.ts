import type { Command } from "commander";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { confirm, DryRunExit, mayPrompt, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import { clientCommand, print, targetOf } from "#agent/cli/command/connection-options.ts";
import { failureOf, waitForJobEnd } from "#agent/cli/command/jobs.ts";
import { unreachableHostWarnings } from "#agent/cli/output/format-backups.ts";
import { printError, printLine } from "#agent/cli/output/terminal-output.ts";
import type { BackupCoverage, CoveredData } from "#shared/contract/backup-coverage.ts";
import { restoreBodyOf } from "#shared/lib/backup-choice.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatDuration, formatNameList } from "#shared/lib/human-readable-format.ts";

import { coverageTable } from "./backup-coverage.ts";

/** More restores at a time would only share the same bandwidth. */
const CONCURRENT_RESTORES_MAX = 4;

interface Outcome extends Pick<CoveredData, "kind" | "name" | "uuid"> {
  readonly job: number | null;
  readonly error: string | null;
}

export function restoreLostCommand(backup: Command): void {
  clientCommand(
    backup,
    "restore-lost",
    "restore every database, volume and disk that no host has any more, from its newest backup",
  )
    .option("--force", "confirm the operation without a prompt")
    .action(async (options: ForceOptions) => restoreLost(await targetOf(options), options));
}

async function restoreLost(target: Target, options: ForceOptions): Promise<void> {
  const coverage = await callApi(target, "GET /backup-coverage", { query: { consistency: "linearizable" } });
  const lost = coverage.data.filter(({ state, restore_job: job }) => state === "lost" || job !== null);
  const restorable = lost.filter(({ newest, restore_job: job }) => newest !== null || job !== null);
  const say = (line: string): void => (options.json ? undefined : printLine(line));
  if (lost.length > 0) say(coverageTable(lost, coverage));
  for (const warning of warningsOf(coverage)) printError(escapeControls(`warning: ${warning}`));
  await review(target, options, lost);

  const onEnd = ({ kind, name, error }: Outcome): void =>
    say(escapeControls(error === null ? `restored ${kind} ${name}` : `FAILED ${kind} ${name}: ${error}`));
  // The restore of a named volume chooses the host of its users, so it precedes theirs.
  const volumes = restorable.filter(({ kind }) => kind === "volume");
  const others = restorable.filter(({ kind }) => kind !== "volume");
  const restored = [
    ...(await restoreAll(target, volumes, onEnd)),
    ...(await restoreAll(target, others, onEnd)),
  ];
  const failed = restored.filter(({ error }) => error !== null);
  print(options, { lost, restored }, () =>
    lost.length === 0 ? "no data is lost" : `restored ${restored.length - failed.length} of ${lost.length}`,
  );
  if (failed.length > 0)
    throw new CliError(`could not restore ${namesOf(failed)}; fix the cause, and repeat this command`);
  const remaining = coverage.data.filter(
    (one) => one.state !== "present" && one.needs_backup && !restorable.includes(one),
  );
  if (remaining.length > 0) throw new CliError(`not restored: ${namesOf(remaining)}`);
}

function warningsOf(coverage: BackupCoverage): string[] {
  const { data } = coverage;
  const unreachable = data.filter(({ state }) => state === "unreachable");
  const unbacked = data.filter(({ state, newest }) => state === "lost" && newest === null);
  const incomplete = unreachableHostWarnings(coverage);
  const advice =
    incomplete.length === 0
      ? "`muster status` shows how to go on without the data"
      : "repeat this command once all hosts can list their backups";
  return [
    ...incomplete,
    ...data.flatMap(({ state, warnings }) => (state === "lost" ? warnings : [])),
    ...(unreachable.length === 0
      ? []
      : [
          `the hosts of ${namesOf(unreachable)} are down, so that data does not count as lost; start, replace or remove them, and repeat this command`,
        ]),
    ...(unbacked.length === 0 ? [] : [`no backup of ${namesOf(unbacked)} was found; ${advice}`]),
  ];
}

/** Ends a dry run, and otherwise rejects unless the user agrees to the restores that have yet to start. */
async function review(target: Target, options: ForceOptions, lost: readonly CoveredData[]): Promise<void> {
  const ages = lost.flatMap(({ newest, restore_job: job }) => (job === null ? (newest?.age_ms ?? []) : []));
  const oldestMs = ages.reduce((oldest, age) => Math.max(oldest, age), 0);
  const text = `This restores ${ages.length === 1 ? "a backup that is" : `${ages.length} backups that are up to`} ${formatDuration(oldestMs)} old. Later writes are lost.`;
  if (options.dryRun) {
    const result = {
      losses: ages.length === 0 ? [] : [{ of: "data" as const, text, needs_force: false }],
      lost,
    };
    throw new DryRunExit(result);
  }
  if (ages.length === 0 || options.force || options.yes) return;
  if (!mayPrompt(options, { promptsInDoubt: true })) throw new CliError(`${text} Use --force to confirm.`);
  const { name } = await callApi(target, "GET /cluster");
  await confirm(`This changes the cluster ${escapeControls(name)}.\n${text}\n`);
}

/** Restores in the given order. Jobs are submitted one at a time, so that each is placed with those before it in view. */
async function restoreAll(
  target: Target,
  data: readonly CoveredData[],
  onEnd: (outcome: Outcome) => void,
): Promise<Outcome[]> {
  const outcomes: Outcome[] = [];
  const queue = data.values();
  let submitted: Promise<unknown> = Promise.resolve();
  const submit = ({ uuid, newest }: CoveredData): Promise<number> => {
    const body = restoreBodyOf(newest ?? { id: "" });
    const started = submitted.then(() => callApi(target, "POST /lost-data/:uuid/restore", { uuid, body }));
    submitted = started.catch(() => undefined);
    return started.then(({ job }) => job);
  };
  const work = async (): Promise<void> => {
    for (const one of queue) {
      let [job, error]: [number | null, string | null] = [one.restore_job, null];
      try {
        job ??= await submit(one);
        const ended = await waitForJobEnd(target, job);
        if (ended.status !== "success") error = failureOf(ended);
      } catch (thrown) {
        if (!(thrown instanceof CliError)) throw thrown;
        error = thrown.message;
      }
      const outcome = { kind: one.kind, name: one.name, uuid: one.uuid, job, error };
      outcomes.push(outcome);
      onEnd(outcome);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_RESTORES_MAX }, work));
  return outcomes;
}

function namesOf(data: readonly { readonly name: string }[]): string {
  return formatNameList(data.map(({ name }) => name));
}
