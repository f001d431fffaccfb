import { runTool } from "#agent/lib/run-tool.ts";

const TOOL_TIMEOUT_MS = 2000;

/** Returns the time since a TCP connection to one of these local ports last received data, or null if there is none. */
export async function silenceOn(ports: readonly number[]): Promise<number | null> {
  if (ports.length === 0) return null;
  const filter = ports.map((port) => `sport = :${port}`).join(" or ");
  const command = [
    "ss",
    "--no-header",
    "--oneline",
    "--tcp",
    "--numeric",
    "--info",
    "state",
    "established",
    filter,
  ] as const;
  const { stdout } = await runTool(command, { timeout: TOOL_TIMEOUT_MS });
  // ss(8) has no JSON output, and omits a time of 0.
  const silences = stdout
    .split("\n")
    .flatMap((line) => (line === "" ? [] : Number(/ lastrcv:(\d+)/.exec(line)?.[1] ?? 0)));
  return silences.length === 0 ? null : Math.min(...silences);
}
