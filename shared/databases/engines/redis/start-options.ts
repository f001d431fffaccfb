type Options = Readonly<Record<string, unknown>>;

/** The number of logical databases. It can only be raised, and replicas must have it before their primary. */
export const DATABASES_OPTION = "databases";

interface StartOption {
  readonly initial: string;
  /** The range of a numeric option. Others are yes or no. */
  readonly range?: readonly [number, number];
}

/**
 * The options that Redis reads only at startup and that a rolling restart applies. Redis cannot validate them while it
 * runs. Its other such options name files, load code or change how it is supervised.
 */
export const START_OPTIONS: ReadonlyMap<string, StartOption> = new Map([
  [DATABASES_OPTION, { initial: "16", range: [1, 65_536] }],
  ["io-threads", { initial: "1", range: [1, 128] }],
  ["io-threads-do-reads", { initial: "no" }],
  ["tcp-backlog", { initial: "511", range: [0, 65_535] }],
  ["disable-thp", { initial: "yes" }],
]);

/** Returns why Redis would not start with this value, or null. */
export function whyInvalidStartOption(name: string, value: string): string | null {
  const { range } = START_OPTIONS.get(name) ?? {};
  if (range === undefined) return /^(?:yes|no)$/.test(value) ? null : "must be yes or no";
  const [low, high] = range;
  const isValid = /^(?:0|[1-9]\d*)$/.test(value) && Number(value) >= low && Number(value) <= high;
  return isValid ? null : `must be a whole number from ${low} to ${high}`;
}

/** Returns the names of the start options among the operator's options, which may have any letter case. */
export function startOptionsIn(options: Options = {}): readonly string[] {
  return Object.keys(options)
    .map((name) => name.toLowerCase())
    .filter((name) => START_OPTIONS.has(name));
}

export function logicalDatabasesOf(options: Options): number {
  const [, given] = Object.entries(options).find(([name]) => name.toLowerCase() === DATABASES_OPTION) ?? [];
  return Number(given ?? START_OPTIONS.get(DATABASES_OPTION)?.initial);
}
