import { Type } from "typebox";

import { SecretName } from "#shared/model/instance-environment.ts";
import { ENCRYPTED_SECRET_CHARS_MAX, REFUSAL_NAMES_MAX, SECRETS_MAX } from "#shared/registry/limits.ts";
import { usersOfSecrets } from "#shared/registry/queries/workload-references.ts";
import { Count } from "#shared/registry/records/shared-field-schemas.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { rule } from "./define-command.ts";
import { done, recordDeleted, recordSet, refuse } from "./result-types.ts";

export const Ciphertext = Type.String({ maxLength: ENCRYPTED_SECRET_CHARS_MAX, pattern: "^[\\w.-]+$" });

/** Encryption is deterministic, so setting the same value again changes nothing. */
const setSecret = rule(
  { name: SecretName, ciphertext: Ciphertext },
  ({ secrets }, { name, ciphertext }, { at, by }) => {
    if (secrets.get(name)?.ciphertext === ciphertext) return done([]);
    if (!secrets.has(name) && secrets.size >= SECRETS_MAX)
      return refuse("limit_reached", { what: "secrets", limit: SECRETS_MAX });
    secrets.set(name, { name, ciphertext, by, changedAt: at });
    return done([recordSet("secrets", name)]);
  },
);

const removeSecret = rule({ name: SecretName }, (state, { name }) => {
  if (!state.secrets.has(name)) return refuse("not_found", { what: `the secret ${name}` });
  const users = usersOfSecrets(state).get(name);
  if (users !== undefined) {
    const reason = `it is used by ${users.slice(0, REFUSAL_NAMES_MAX).join(", ")}`;
    return refuse("change_refused", { what: `remove the secret ${name}`, reason });
  }
  state.secrets.delete(name);
  return done([recordDeleted("secrets", name)]);
});

/** Stores a secret under the active key after a rotation, unless it has changed since the record version `as_of`. */
const reencryptSecret = rule(
  { name: SecretName, ciphertext: Ciphertext, as_of: Count },
  (state, { name, ciphertext, as_of }) => {
    const existing = state.secrets.get(name);
    if (existing === undefined || versionOf(state, "secrets", name) !== as_of) return done([]);
    state.secrets.set(name, { ...existing, ciphertext });
    return done([recordSet("secrets", name)]);
  },
);

export const secretRules = {
  "secret.set": setSecret,
  "secret.remove": removeSecret,
  "secret.reencrypt": reencryptSecret,
};
