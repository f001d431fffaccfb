import { Type, type Static } from "typebox";

import { ENCRYPT_BATCH_NODES_MAX } from "#shared/registry/limits.ts";
import { loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";
import { Count, Id, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { EncryptedLogin, type RegisteredNode } from "#shared/registry/records/database-node.ts";
import { done, refuse, recordSet, recordDeleted, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { markClearText } from "./clear-text.ts";

/** Activates a login encryption key. The leader submits this once the members as of index `as_of` have it on disk. */
const useKey = rule(
  { id: Id, instead_of: Type.Union([Id, Type.Null()]), as_of: Count },
  (state, { id, instead_of, as_of }, { index }) => {
    const existing = loginKeyOf(state);
    // Two leaders may each have generated a login encryption key; only the first is activated.
    if ((existing?.id ?? null) !== instead_of)
      return refuse("precondition_failed", { what: "the encryption key for database credentials" });
    const hadNodes = state.topicVersions.nodes > 0;
    state.loginKeys.clear();
    state.loginKeys.set(id, { id, asOf: as_of, clearUntil: existing?.clearUntil ?? (hadNodes ? index : 0) });
    const gone = existing === null || existing.id === id ? [] : [recordDeleted("loginKeys", existing.id)];
    return done([...gone, recordSet("loginKeys", id)]);
  },
);

const EncryptedNode = Type.Object({
  uuid: Uuid,
  /** Version of the node's record when its logins were read. Absent for nodes in an immutable configuration version. */
  as_of: Type.Optional(Count),
  user: Type.Optional(EncryptedLogin),
  repl_user: Type.Optional(EncryptedLogin),
  /** Sent only for a node that has extra logins. */
  extra_logins: Type.Optional(EncryptedLogin),
});
type EncryptedNode = Static<typeof EncryptedNode>;

/** Stores logins re-encrypted with the active key, in registered nodes or in one configuration version. */
const encryptLogins = rule(
  { version: Type.Optional(Count), nodes: Type.Array(EncryptedNode, { maxItems: ENCRYPT_BATCH_NODES_MAX }) },
  (state, { version, nodes }, { index }) => {
    const result =
      version === undefined ? encryptStaged(state, nodes) : encryptInVersion(state, version, nodes);
    return { ...done(result.wereClear ? markClearText(state, index) : []), rewritten: result.rewritten };
  },
);

interface RewriteResult {
  readonly rewritten: readonly Touched[];
  readonly wereClear: boolean;
}

function encryptStaged(state: RegistryState, nodes: readonly EncryptedNode[]): RewriteResult {
  const rewritten: Touched[] = [];
  let wereClear = false;
  for (const encrypted of nodes) {
    const { uuid, as_of } = encrypted;
    const existing = state.nodes.get(uuid);
    if (existing === undefined || versionOf(state, "nodes", uuid) !== as_of) continue;
    wereClear ||= isClear(existing, encrypted);
    state.nodes.set(uuid, withEncryptedLogins(existing, encrypted));
    rewritten.push(recordSet("nodes", uuid));
  }
  return { rewritten, wereClear };
}

function encryptInVersion(
  state: RegistryState,
  version: number,
  nodes: readonly EncryptedNode[],
): RewriteResult {
  const existing = state.configVersions.get(version);
  if (existing === undefined) return { rewritten: [], wereClear: false };
  const byUuid = new Map(nodes.map((encrypted) => [encrypted.uuid, encrypted]));
  let wereClear = false;
  const rewritten = existing.nodes.map((node) => {
    const encrypted = byUuid.get(node.uuid);
    if (encrypted === undefined) return node;
    wereClear ||= isClear(node, encrypted);
    return withEncryptedLogins(node, encrypted);
  });
  state.configVersions.set(version, { ...existing, nodes: rewritten });
  return { rewritten: [recordSet("configVersions", String(version))], wereClear };
}

function isClear({ user, replUser }: RegisteredNode, encrypted: EncryptedNode): boolean {
  return (
    (encrypted.user !== undefined && typeof user === "string") ||
    (encrypted.repl_user !== undefined && typeof replUser === "string")
  );
}

/** Replaces a database node's logins with their encrypted forms, but adds none that it lacks. */
function withEncryptedLogins(node: RegisteredNode, encrypted: EncryptedNode): RegisteredNode {
  const { user, repl_user, extra_logins } = encrypted;
  return {
    ...node,
    ...(user === undefined || node.user === undefined ? {} : { user }),
    ...(repl_user === undefined || node.replUser === undefined ? {} : { replUser: repl_user }),
    ...(extra_logins === undefined || node.extraLogins === undefined ? {} : { extraLogins: extra_logins }),
  };
}

export const loginRules = { "login_key.use": useKey, "logins.seal": encryptLogins };
