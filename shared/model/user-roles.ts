import { Type, type Static } from "typebox";

/** Roles, most privileged first. A deployer may change more than a viewer, but reads only its own objects. */
export const UserRole = Type.Enum(["admin", "operator", "deployer", "viewer"]);
export type UserRole = Static<typeof UserRole>;

const DEPLOYED_OBJECTS_MAX = 256;

const names = (description: string) =>
  Type.Optional(
    Type.Array(Type.String({ minLength: 1, maxLength: 255 }), {
      maxItems: DEPLOYED_OBJECTS_MAX,
      description,
    }),
  );

/** A deployer's objects. A name stands for whichever object of that kind has it now. */
export const DeployScope = Type.Object(
  {
    scaling_groups: names("Names of scaling groups."),
    instances: names("Names of standalone instances."),
    tasks: names("Names of tasks."),
  },
  { additionalProperties: false, description: "The objects to which a deployer is limited." },
);
export type DeployScope = Readonly<Static<typeof DeployScope>>;

export const DEPLOYED_KINDS = {
  scaling_groups: "scaling group",
  instances: "instance",
  tasks: "task",
} as const;
export type DeployedKind = keyof typeof DEPLOYED_KINDS;
const KINDS = Object.keys(DEPLOYED_KINDS) as readonly DeployedKind[];

/** Returns the form that is stored and compared: sorted lists without repetitions, and no empty one. */
export function storedScopeOf(scope: DeployScope = {}): DeployScope {
  const lists = KINDS.map((kind) => [kind, [...new Set(scope[kind])].toSorted()] as const);
  return Object.fromEntries(lists.filter(([, list]) => list.length > 0));
}

/** Lists a scope's objects, such as `scaling group web`. */
export function objectsIn(scope: DeployScope = {}): string[] {
  return KINDS.flatMap((kind) => (scope[kind] ?? []).map((name) => `${DEPLOYED_KINDS[kind]} ${name}`));
}

/** The names of instances ignore letter case. */
export function isInScope(scope: DeployScope, kind: DeployedKind, name: string): boolean {
  const key = (text: string): string => (kind === "instances" ? text.toLowerCase() : text);
  return scope[kind]?.some((one) => key(one) === key(name)) === true;
}
