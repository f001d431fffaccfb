import { Type, type Static } from "typebox";

// A host keeps the output of an instance that it no longer runs.

const Text = Type.String({ maxLength: 256 });

/** The workload that an instance has run for. Unlike its name, its ID is never reused. */
export const OutputOwner = Type.Object({
  kind: Type.Enum(["group", "instance", "task"]),
  id: Text,
  name: Text,
});
export type OutputOwner = Readonly<Static<typeof OutputOwner>>;

export const KeptOutput = Type.Object({
  uuid: Text,
  name: Text,
  owner: OutputOwner,
  /** False until the owner is in the registry: a first `before_release` runs earlier. */
  hasSeenOwner: Type.Boolean(),
  /** The instance's `installed` and `createdAt`. */
  installed: Type.Integer(),
  createdAt: Type.Integer(),
  keptAt: Type.Integer(),
  bytes: Type.Integer(),
});
export type KeptOutput = Readonly<Static<typeof KeptOutput>>;

/** Selects by the owner's ID, or by the name or UUID of the instance. An owner that never existed lends its name too. */
export const KeptOutputQuery = Type.Union([Type.Object({ owner: Text }), Type.Object({ name: Text })]);
export type KeptOutputQuery = Readonly<Static<typeof KeptOutputQuery>>;

export const KEPT_OUTPUT_MS = 7 * 86_400_000;
/** How much of the end of one instance's output is kept. */
export const KEPT_OUTPUT_BYTES_MAX = 1024 * 1024;
/** The limits for all that one host keeps. */
export const KEPT_OUTPUTS_MAX = { count: 2048, bytes: 256 * 1024 * 1024 };
/** A host lists the newest ones. */
export const KEPT_OUTPUTS_LISTED_MAX = 256;

export function matchesQuery(
  { uuid, name, owner, hasSeenOwner }: KeptOutput,
  query: KeptOutputQuery,
): boolean {
  if ("owner" in query) return owner.id === query.owner;
  const names = [uuid, name, ...(hasSeenOwner ? [] : [owner.name])];
  return names.some((one) => one.toLowerCase() === query.name.toLowerCase());
}
