import { Type, type Static } from "typebox";

import { maskedArguments } from "#shared/lib/mask-secrets.ts";

// The field `health` of scaling groups and standalone instances. Its map follows Compose's `healthcheck`.

/** How long an instance may take to pass its first check, unless its settings ask for longer. */
export const START_S_DEFAULT = 60;
export const START_S_MAX = 86_400;
const PROBES = ["path", "command", "tcp", "image"] as const;

/** Excludes characters that would end a token in HAProxy's configuration. */
export const HealthPath = Type.String({ pattern: "^/[!-&(-~]{0,1023}$" });

const Word = Type.String({ maxLength: 4096, pattern: "^[^\\u0000]*$" });
const integer = (minimum: number, maximum: number, description: string) =>
  Type.Integer({ minimum, maximum, description });

const HealthMap = Type.Partial(
  Type.Object({
    path: Type.With(HealthPath, { description: "a path such as /health" }),
    command: Type.Union([Word, Type.Array(Word, { minItems: 1, maxItems: 64 })], {
      description: "a line for /bin/sh, or a list of a program and its arguments",
    }),
    tcp: Type.Literal(true, { description: "Checks that the port accepts a connection." }),
    image: Type.Literal(true, { description: "Runs the HEALTHCHECK of a container's image." }),
    interval_s: integer(1, 3600, "The pause between checks. Default: 2, or 10 for a command."),
    timeout_s: integer(1, 3600, "How long a check may take. Default: 5, or 10 for a command."),
    retries: integer(1, 100, "How many checks in a row must fail. Default: 3."),
    start_period_s: integer(0, START_S_MAX, "How long failures do not count after a start. Default: 0."),
  }),
  { additionalProperties: false },
);
export type HealthMap = Readonly<Static<typeof HealthMap>>;

export const Health = Type.Union([HealthPath, HealthMap], {
  description:
    "a path such as /health, or a map with one of path, command, tcp and image, and optionally interval_s, timeout_s, retries and start_period_s",
});
export type Health = string | HealthMap;

export const healthMapOf = (health: Health): HealthMap =>
  typeof health === "string" ? { path: health } : health;

export const healthPathOf = (health: Health | null | undefined): string | undefined =>
  healthMapOf(health ?? {}).path;

/** Whether a check runs inside the instance. The others connect to its port. */
export const runsInside = ({ command, image }: HealthMap): boolean => command !== undefined || image === true;

/** Returns the form that is stored and compared, in which a mere path is a string. */
export function storedHealthOf(health: Health): Health {
  const { path, ...others } = healthMapOf(health);
  return path !== undefined && Object.keys(others).length === 0 ? path : health;
}

/** Returns a command's program and arguments. As in Compose and in images, a list may begin with CMD or CMD-SHELL. */
export function argumentsOf(command: string | readonly string[]): readonly string[] {
  const [first, ...rest] = typeof command === "string" ? ["CMD-SHELL", command] : command;
  if (first === "CMD-SHELL") return ["/bin/sh", "-c", rest.join(" ")];
  return first === "CMD" ? rest : [first ?? "", ...rest];
}

export function maskedHealth(health: Health): Health {
  if (typeof health === "string" || health.command === undefined) return health;
  const { command } = health;
  const masked = maskedArguments([command].flat());
  return { ...health, command: typeof command === "string" ? masked.join() : masked };
}

/** Says what is checked, with credentials masked. */
export function describeHealth(health: Health): string {
  const { path, command, tcp } = healthMapOf(maskedHealth(health));
  if (command !== undefined) return [command].flat().join(" ");
  return path ?? (tcp ? "a TCP connection" : "the image's HEALTHCHECK");
}

/** Returns why no instance can have this check, or null. */
export function whyInvalidHealth(health: Health): string | null {
  const map = healthMapOf(health);
  if (PROBES.filter((probe) => map[probe] !== undefined).length !== 1)
    return "needs exactly one of path, command, tcp and image";
  if (map.command === undefined) return null;
  const [program = "", , script] = argumentsOf(map.command);
  if (program === "NONE") return "must be omitted to have no check";
  return program === "" || (program === "/bin/sh" && script?.trim() === "") ? "has an empty command" : null;
}
