import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { sanitizeOutput } from "#agent/cli/output/log-output.ts";
import type { Job } from "#shared/contract/jobs.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const SHOWN = { instances: 3, lines: 20, lineChars: 1000 };

/** Prints the last lines of the instances that made a job fail, if the caller may read logs. */
export async function printFailedOutput(
  target: Target,
  { failed_instances: failed = [] }: Job,
): Promise<void> {
  for (const { name, uuid, host, release } of failed.slice(0, SHOWN.instances)) {
    const query = {
      kind: "instance",
      host: host ?? undefined,
      lines: SHOWN.lines,
      kept: release !== null,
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
