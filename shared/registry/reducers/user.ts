import { Type } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { areEquivalentNames } from "#shared/lib/name-matching.ts";
import { USER_NAME_CHARS_MAX, USERS_MAX } from "#shared/registry/limits.ts";
import { originOf } from "#shared/registry/queries/objects-created-by-user.ts";
import { tokensById } from "#shared/registry/queries/join-tokens.ts";
import { UserName } from "#shared/registry/records/shared-field-schemas.ts";
import { PasswordVerifier, type User } from "#shared/registry/records/user.ts";
import { done, refuse, recordSet, recordDeleted, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { deleteJoinTokens } from "./join-token.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { DeployScope, objectsIn, storedScopeOf, UserRole } from "#shared/model/user-roles.ts";

const DisplayName = Type.String({ maxLength: USER_NAME_CHARS_MAX });

const Role = Type.Enum([...UserRole.enum]);
/** Replaces a deployer's objects. */
const Deploys = Type.Optional(Type.With(DeployScope, {}));

const NewUser = {
  name: UserName,
  role: Role,
  deploys: Deploys,
  verifier: PasswordVerifier,
  display_name: Type.Optional(DisplayName),
  email_alerts: Type.Optional(Type.Boolean()),
};
const Update = { ...NewUser, role: Type.Optional(Role), verifier: Type.Optional(PasswordVerifier) };

const createUser = rule(NewUser, (state, command, { at, by }) => {
  const { name, role, deploys, verifier, display_name = "", email_alerts = false } = command;
  if (deploys !== undefined && role !== "deployer") return refuseScope();
  const same = [...state.users.values()].find((one) => areEquivalentNames(one.name, name));
  if (same !== undefined) return refuse("user_exists", { name: same.name });
  if (state.users.size >= USERS_MAX) return refuse("limit_reached", { what: "users", limit: USERS_MAX });
  const uid = state.nextUserUid;
  state.nextUserUid += 1;
  state.users.set(name, {
    uid,
    name,
    role,
    ...(role === "deployer" && { deploys: storedScopeOf(deploys) }),
    verifier,
    createdAt: at,
    passwordAt: at,
    displayName: display_name,
    emailAlerts: email_alerts,
    from: originOf(state, by, at),
  });
  return done([recordSet("users", name)], { uid });
});

type Rights = Pick<User, "role" | "deploys">;

/** Whether a user gets a higher role, or an object to deploy that it could not change before. */
function isRaised(before: Rights, after: Rights): boolean {
  if (UserRole.enum.indexOf(after.role) < UserRole.enum.indexOf(before.role)) return true;
  const had = new Set(objectsIn(before.deploys));
  return before.role !== "admin" && objectsIn(after.deploys).some((one) => !had.has(one));
}

function refuseScope() {
  return refuse("bad_request", { field: "deploys", rule: "is only for the role deployer" });
}

const updateUser = rule(Update, (state, command, { at, by }) => {
  const { name, role, deploys, verifier, display_name, email_alerts } = command;
  const existing = state.users.get(name);
  if (existing === undefined) return refuse("user_not_found", { name });
  if (role !== undefined && role !== "admin" && isLastAdmin(state, name)) return refuseLast("demote", name);
  const { deploys: formerScope, ...kept } = existing;
  const rights: Rights =
    (role ?? existing.role) === "deployer"
      ? { role: "deployer", deploys: storedScopeOf(deploys ?? formerScope) }
      : { role: role ?? existing.role };
  if (deploys !== undefined && rights.role !== "deployer") return refuseScope();
  const grantsAccess = verifier !== undefined || isRaised(existing, rights);
  const changed: User = {
    ...kept,
    ...(grantsAccess && by !== name ? { from: originOf(state, by, at) } : {}),
    ...rights,
    verifier: verifier ?? existing.verifier,
    passwordAt: verifier === undefined ? existing.passwordAt : at,
    displayName: display_name ?? existing.displayName,
    emailAlerts: email_alerts ?? existing.emailAlerts,
  };
  if (canonicalJson(changed) === canonicalJson(existing)) return done([], { uid: existing.uid });
  state.users.set(name, changed);
  const gone =
    existing.role === "admin" && changed.role !== "admin" ? revokeUnusedJoinTokens(state, name) : [];
  return done([recordSet("users", name), ...gone], { uid: existing.uid });
});

const deleteUser = rule({ name: UserName }, (state, { name }) => {
  if (!state.users.has(name)) return refuse("user_not_found", { name });
  if (isLastAdmin(state, name)) return refuseLast("delete", name);
  state.users.delete(name);
  return done([recordDeleted("users", name), ...revokeUnusedJoinTokens(state, name)]);
});

/** Matches no password, and costs as much to check as a real verifier. */
const NO_PASSWORD: PasswordVerifier = {
  kdf: "scrypt",
  n: 1 << 15,
  r: 8,
  p: 1,
  salt: "AAAAAAAAAAAAAAAAAAAAAA==",
  stored_key: "",
  server_key: "",
};

/** Sets a user's role, or deletes the user if it is null. A new user has no password, so jobs may hold this command. */
const declareUser = rule(
  { name: UserName, role: Nullable(Role), deploys: Deploys },
  (state, { name, role, deploys }, entry) => {
    const scope = deploys && { deploys };
    const outcome =
      role === null
        ? deleteUser.reduce(state, { name }, entry)
        : state.users.has(name)
          ? updateUser.reduce(state, { name, role, ...scope }, entry)
          : createUser.reduce(state, { name, role, ...scope, verifier: NO_PASSWORD }, entry);
    return outcome.ok ? done(outcome.touched) : outcome;
  },
);

/** Deletes the unused join tokens of a user who is no longer an administrator. */
function revokeUnusedJoinTokens(state: RegistryState, name: string): Touched[] {
  const unused = tokensById(state).filter(({ createdBy, usedBy }) => createdBy === name && usedBy === null);
  return deleteJoinTokens(state, unused);
}

/** The last administrator must stay, because only an administrator can create another. */
function isLastAdmin(state: RegistryState, name: string): boolean {
  const admins = [...state.users.values()].filter(({ role }) => role === "admin");
  return admins.length === 1 && admins[0]?.name === name;
}

function refuseLast(verb: string, name: string) {
  return refuse("change_refused", { what: `${verb} ${name}`, reason: "it is the last administrator" });
}

export const userRules = {
  "user.create": createUser,
  "user.update": updateUser,
  "user.delete": deleteUser,
  "user.declare": declareUser,
};
