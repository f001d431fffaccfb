import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { tryParseJson } from "#shared/lib/json.ts";
import { START_S_MAX, type HealthMap } from "#shared/model/health.ts";

// Converts an image's configuration to its container's process (OCI Image Format Specification, "Conversion").

const orNull = <T extends Parameters<typeof Type.Array>[0]>(schema: T) =>
  Type.Optional(Type.Union([schema, Type.Null()]));
const Words = Type.Array(Type.String());

const OciConfig = Type.Object({
  architecture: orNull(Type.String()),
  config: orNull(
    Type.Object({
      Entrypoint: orNull(Words),
      Cmd: orNull(Words),
      Env: orNull(Words),
      User: orNull(Type.String()),
      WorkingDir: orNull(Type.String()),
      StopSignal: orNull(Type.String()),
    }),
  ),
});

/** How an image asks to be run. */
export const ImageProcess = Type.Object({
  entrypoint: Words,
  command: Words,
  environment: Type.Record(Type.String(), Type.String()),
  user: Type.Object({ uid: Type.Integer(), gid: Type.Integer(), additionalGids: Type.Array(Type.Integer()) }),
  cwd: Type.String(),
  /** A signal's number, or its name without `SIG`. */
  stopSignal: Type.String(),
});
export type ImageProcess = Static<typeof ImageProcess>;

/** The texts of the image's configuration, /etc/passwd and /etc/group. */
export type ImageFiles = Readonly<Record<"config" | "passwd" | "group", string>>;

const ID_MAX = 65_535;

/**
 * Throws with a phrase that follows "the image". `architecture` is the host's, by its OCI name. `asUser` replaces the
 * image's `USER`.
 */
export function imageProcessOf(files: ImageFiles, architecture: string, asUser?: string): ImageProcess {
  const image: unknown = JSON.parse(files.config || "{}");
  if (!Value.Check(OciConfig, image)) throw new Error("has an invalid configuration");
  if (image.architecture && image.architecture !== architecture)
    throw new Error(`is built for ${image.architecture}, but this host is ${architecture}`);
  const { Entrypoint, Cmd, Env, User, WorkingDir, StopSignal } = image.config ?? {};
  const { home, ...user } = resolveUser(asUser ?? User ?? "", files);
  const variables = (Env ?? []).filter((one) => one.indexOf("=") > 0).map((one) => one.split(/=(.*)/s, 2));
  return {
    entrypoint: wordsOfEntrypoint(Entrypoint ?? []),
    command: Cmd ?? [],
    environment: { HOME: home, ...(Object.fromEntries(variables) as Record<string, string>) },
    user,
    cwd: `/${(WorkingDir ?? "").replace(/^\/+/, "")}`,
    stopSignal: (StopSignal || "TERM").toUpperCase().replace(/^SIG/, ""),
  };
}

/** `[""]` clears the entry point of a base image. */
const wordsOfEntrypoint = (words: readonly string[]): string[] =>
  words.length === 1 && words[0] === "" ? [] : [...words];

/** As with `docker run`, a command replaces the image's CMD, and an entry point replaces both its ENTRYPOINT and CMD. */
export function containerCommandOf(
  image: Pick<ImageProcess, "entrypoint" | "command">,
  {
    entrypoint,
    command,
  }: { readonly entrypoint?: readonly string[] | null; readonly command?: readonly string[] },
): readonly string[] {
  return entrypoint
    ? [...wordsOfEntrypoint(entrypoint), ...(command ?? [])]
    : [...image.entrypoint, ...(command ?? image.command)];
}

const Nanoseconds = orNull(Type.Number());
const ConfigWithCheck = Type.Object({
  config: Type.Object({
    Healthcheck: Type.Object({
      Test: Type.Array(Type.String({ maxLength: 65_536 }), { minItems: 1, maxItems: 256 }),
      Interval: Nanoseconds,
      Timeout: Nanoseconds,
      StartPeriod: Nanoseconds,
      Retries: orNull(Type.Integer()),
    }),
  }),
});

/** Reads the `HEALTHCHECK` in the text of an image's configuration, as Docker stores it. Throws if there is none. */
export function imageCheckOf(config: string): HealthMap {
  const image = tryParseJson(config);
  if (!Value.Check(ConfigWithCheck, image))
    throw new Error(
      "the image has no HEALTHCHECK, or lost it when muster 0.5.0 or earlier pulled it; set health.command",
    );
  const { Test, Interval, Timeout, StartPeriod, Retries } = image.config.Healthcheck;
  // Zero means Docker's default.
  const seconds = (ns: number | null | undefined, usual: number, max: number): number =>
    ns && ns > 0 ? Math.min(Math.ceil(ns / 1e9), max) : usual;
  return {
    ...(Test[0] !== "NONE" && { command: Test }),
    interval_s: seconds(Interval, 30, 3600),
    timeout_s: seconds(Timeout, 30, 3600),
    start_period_s: seconds(StartPeriod, 0, START_S_MAX),
    retries: Retries && Retries > 0 ? Retries : 3,
  };
}

/** Resolves `user`, `uid`, `user:group` or `uid:gid`. Only a user without a stated group gets its other groups. */
function resolveUser(text: string, files: ImageFiles): ImageProcess["user"] & { readonly home: string } {
  const [user, group] = text.split(":");
  const [users, groups] = [rowsOf(files.passwd), rowsOf(files.group)];
  const uid = idOf("user", user || "0", users);
  const account = users.find(([name]) => name === user) ?? users.find((row) => row[2] === String(uid));
  const memberships = groups.filter((row) => account && row[3]?.split(",").includes(account[0] ?? ""));
  return {
    uid,
    gid: idOf("group", group || account?.[3] || "0", groups),
    additionalGids: group ? [] : memberships.map((row) => idOf("group", row[2] ?? "", groups)),
    home: account?.[5] || (uid === 0 ? "/root" : "/"),
  };
}

function rowsOf(table: string): readonly (readonly string[])[] {
  return (table.match(/[^\r\n]+/g) ?? []).map((line) => line.split(":"));
}

function idOf(what: "user" | "group", text: string, rows: ReturnType<typeof rowsOf>): number {
  const id = /^\d+$/.test(text) ? text : (rows.find(([name]) => name === text)?.[2] ?? "");
  if (!/^\d+$/.test(id)) throw new Error(`runs as the ${what} ${text}, which it does not define`);
  if (Number(id) > ID_MAX) throw new Error(`runs as the ${what} ${id}, but IDs end at ${ID_MAX}`);
  return Number(id);
}
