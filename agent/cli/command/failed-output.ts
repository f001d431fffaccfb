import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { sanitizeOutput } from "#agent/cli/output/log-output.ts";
import type { Job } from "#shared/contract/jobs.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const SHOWN = { instances: 3, lines: 20, lineChars: 1000 };

/** Returns the first line of a job's error. The further lines quote a program's output. */
export const headlineOf = (message: string): string => message.split("\n", 1)[0] ?? "";

/** Returns the output that a job's errors quote, indented and safe for a terminal. */
export function quotedOutputOf({ operations }: Job): string {
  const lines = operations.flatMap(({ error }) => error?.message.split("\n").slice(1) ?? []);
  return lines.map((line) => `  ${sanitizeOutput(line)}`).join("\n");
}

/** Prints what a job's errors quote. If the caller may read logs, it adds the last lines of the instances that failed. */
export async function printFailedOutput(target: Target, job: Job): Promise<void> {
  const [quoted, { failed_instances: failed = [] }] = [quotedOutputOf(job), job];
  if (quoted !== "") process.stderr.write(`${quoted}\n`);
  for (const { name, uuid, host, release } of failed.slice(0, SHOWN.instances)) {
    const query = {
      kind: "instance",
      host: host ?? undefined,
      lines: SHOWN.lines,
      kept: release !== null,
      // This ends up in pipelines' logs.
      masked: true,
    } as const;
    const text = await callApi(target, "GET /logs/:name", { name: uuid, query }).then(
      (chunk) => describeOutput(name, chunk.text),
      (error: unknown) => {
        if (!(error instanceof CliError)) throw error;
        return escapeControls(`The output of ${name} cannot be shown: ${error.message}`);
      },
    );
    process.stderr.write(`${text}\n`);
  }
}

function describeOutput(name: string, output: string): string {
  const shown = escapeControls(name);
  if (output.trim() === "") return `${shown} has printed nothing.`;
  const lines = sanitizeOutput(output).trimEnd().split("\n");
  return [
    `The last output of ${shown} (\`muster logs ${shown}\` shows more):`,
    ...lines.map(
      (line) => `  ${line.length > SHOWN.lineChars ? `${line.slice(0, SHOWN.lineChars)}…` : line}`,
    ),
  ].join("\n");
}
