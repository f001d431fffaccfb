import { setTimeout as sleep } from "node:timers/promises";

import {
  callApi,
  CliError,
  CommandTimeoutError,
  ResponseError,
  type Target,
} from "#agent/cli/client/api-client.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { sanitizeOutput } from "#agent/cli/output/log-output.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import type { RunView } from "#shared/contract/tasks.ts";

const POLL_MS = 500;
/** How long the agent may be unreachable, as during its restart. */
const OUTAGE_MS_MAX = 120_000;

/** Prints a run's output: its last lines at first, and then what is new. */
export class RunOutput {
  readonly #query: { lines: number; cursor?: string };

  constructor(lines: number) {
    this.#query = { lines };
  }

  /** Rejects with `CliError` if the output cannot be read. */
  async printNew(target: Target, { id, host }: RunView): Promise<void> {
    if (host === null) return;
    for (let isFirst = true, text = ""; isFirst || text !== ""; isFirst = false) {
      const chunk = await callApi(target, "GET /runs/:run/log", { run: id, query: this.#query });
      [text, this.#query.cursor] = [chunk.text, chunk.cursor];
      process.stdout.write(sanitizeOutput(text));
    }
  }
}

/** Waits for a run's end, and prints what it waits for. Prints its output too, if the user may read that. */
export async function followRun(target: Target, first: RunView, output: RunOutput | null): Promise<RunView> {
  let [run, printedReason, reachedMs, shown] = [first, "", Date.now(), output];
  for (;;) {
    if (run.status === "pending" && run.reason !== printedReason && run.reason !== "")
      printError(`waiting: ${run.reason}`);
    printedReason = run.reason;
    await shown?.printNew(target, run).catch((error: unknown) => {
      if (!(error instanceof CliError)) throw error;
      const isForbidden = error instanceof ResponseError && error.refusal?.code === "forbidden";
      if (isForbidden) shown = null;
      if (isForbidden || !isActiveRun(run)) printError(`cannot show the output: ${error.message}`);
    });
    if (!isActiveRun(run)) return run;
    await sleep(POLL_MS);
    try {
      [run, reachedMs] = [await callApi(target, "GET /runs/:run", { run: run.id }), Date.now()];
    } catch (error) {
      const isFinal = error instanceof ResponseError || error instanceof CommandTimeoutError;
      if (isFinal || Date.now() - reachedMs > OUTAGE_MS_MAX) throw error;
    }
  }
}
