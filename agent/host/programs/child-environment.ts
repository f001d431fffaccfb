/**
 * The agent's environment variables that child processes inherit. Others may hold secrets (`MUSTER_…`), belong to its
 * service (`NOTIFY_SOCKET`), or apply only to its process (`NODE_OPTIONS`).
 */
const VARIABLES = {
  /** Third-party programs: databases, instances, balancers, checks and hooks. */
  hosted: { passedOn: ["PATH", "LANG", "LC_ALL", "TZ"], set: {} },
  /** Tools whose output the agent parses, which must be in English. */
  tool: { passedOn: ["PATH"], set: { LC_ALL: "C" } },
} as const;

export const OUTPUT_BYTES_MAX = {
  /** Log size at which a long-running program's output is rotated. One rotated file is kept. */
  hosted: 16 * 1024 * 1024,
  /** The tail of the output that is read to explain an exit. */
  lastWords: 4096,
  /** The start of a check's or hook's output. The rest is discarded. */
  check: 4096,
  /** A tool that prints more than this fails. */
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
