import { Type } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { epochMs } from "#shared/lib/time.ts";
import { objectsCreatedBy } from "#shared/registry/queries/objects-created-by-user.ts";
import { tokensById } from "#shared/registry/queries/join-tokens.ts";
import { Count, UserName } from "#shared/registry/records/shared-field-schemas.ts";
import { PasswordVerifier, type User } from "#shared/registry/records/user.ts";
import { deleteLoginTokens } from "./login-token.ts";
import { done, refuse, recordSet, recordDeleted, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import { deleteJoinTokens } from "./join-token.ts";

/**
 * Handles a stolen password: sets a new one, ends the user's logins and revokes what they created from `since` on, in
 * one log entry so that nothing is created in between. Members stay, as they may hold needed data; jobs are canceled by
 * separate commands.
 */
const revoke = rule(
  {
    name: UserName,
    since: Count,
    /** Verifier of the new password; absent if the user was deleted. */
    verifier: Type.Optional(PasswordVerifier),
  },
  (state, { name, since, verifier }, { index, at }) => {
    const { users, changed, receivers, tokens } = objectsCreatedBy(state, name, epochMs(since));
    const existing = state.users.get(name);
    if (existing !== undefined && verifier === undefined)
      return refuse("bad_request", {
        field: "password",
        rule: "is required, because the current password will be revoked",
      });
    const revoked = new Set([...users, ...changed].map((user) => user.name));
    if (![...state.users.values()].some((user) => user.role === "admin" && !revoked.has(user.name)))
      return refuse("change_refused", {
        what: `revoke what ${name} created`,
        reason: "no administrator would remain; create another one first",
      });

    const touched: Touched[] = [];
    const set = (user: User): void => {
      state.users.set(user.name, user);
      touched.push(recordSet("users", user.name));
    };
    if (existing !== undefined && verifier !== undefined) set({ ...existing, verifier, passwordAt: at });
    for (const { deploys: _deploys, ...user } of changed)
      set({ ...user, role: "viewer", verifier: lockedVerifier(user.verifier, index), passwordAt: at });
    for (const user of users) {
      state.users.delete(user.name);
      touched.push(recordDeleted("users", user.name));
    }
    for (const { key } of receivers.toSorted((a, b) => byText(a.key, b.key))) {
      state.receivers.delete(key);
      touched.push(recordDeleted("receivers", key));
    }
    // Also delete the unused join tokens of deleted and demoted users.
    const unused = tokensById(state).filter(
      ({ usedBy, createdBy }) => usedBy === null && revoked.has(createdBy),
    );
    touched.push(...deleteJoinTokens(state, [...new Set([...tokens, ...unused])]));
    const logins = [...state.loginTokens.values()].filter(({ user }) => user === name || revoked.has(user));
    return done([...touched, ...deleteLoginTokens(state.loginTokens, logins)]);
  },
);

/** Returns a verifier that matches no password and invalidates existing logins. */
function lockedVerifier(verifier: PasswordVerifier, index: number): PasswordVerifier {
  return { ...verifier, salt: `shut${index}`, stored_key: "", server_key: "" };
}

export const revocationRules = { "user.revoke": revoke };
