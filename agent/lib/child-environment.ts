/**
 * The agent's environment variables that child processes inherit. Others may hold secrets (`MUSTER_…`), belong to its
 * service (`NOTIFY_SOCKET`), or apply only to its process (`NODE_OPTIONS`).
 */
const VARIABLES = {
  /** Environment of third-party programs: databases, instances, balancers, checks and hooks. */
  hosted: { passedOn: ["PATH", "LANG", "LC_ALL", "TZ"], set: {} },
  /** Environment of system tools. The agent parses their output, so it must be in English. */
  tool: { passedOn: ["PATH"], set: { LC_ALL: "C" } },
} as const;

export const OUTPUT_BYTES_MAX = {
  /** Log size at which a long-running program's output is rotated. One rotated file is kept. */
  hosted: 16 * 1024 * 1024,
  /** How many bytes at the end of a program's output are read to explain its exit. */
  lastWords: 4096,
  /** How many bytes at the start of a check's or hook's output are kept. The rest is discarded. */
  check: 4096,
  /** Output limit of a system tool, in bytes. A tool that prints more fails. */
  tool: 1024 * 1024,
} as const;

export function childEnvironment(
  kind: keyof typeof VARIABLES,
  extra: Readonly<Record<string, string>> = {},
): Record<string, string> {
  const { passedOn, set } = VARIABLES[kind];
  const inherited = passedOn.flatMap((name) => {
    const value = process.env[name];
    return value === undefined ? [] : [[name, value] as const];
  });
  return { ...Object.fromEntries(inherited), ...set, ...extra };
}
