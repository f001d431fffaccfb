import { Type, type Static } from "typebox";

import { SEALED_NODES_MAX } from "#shared/registry/limits.ts";
import { LOGINS_LEVEL, loginKeyOf } from "#shared/registry/queries/logins.ts";
import { Count, Id, Uuid } from "#shared/registry/records/fields.ts";
import { SealedLogin, type RegisteredNode } from "#shared/registry/records/node.ts";
import { done, refuse, type Touched } from "#shared/registry/reducers/outcome.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { versionOf } from "#shared/registry/versions.ts";

/** Activates a login encryption key. The leader submits this once the members as of index `as_of` have it on disk. */
const useKey = ruleSince(
  LOGINS_LEVEL,
  { id: Id, instead_of: Type.Union([Id, Type.Null()]), as_of: Count },
  (state, { id, instead_of, as_of }, { index }) => {
    const known = loginKeyOf(state);
    // Two leaders may each have generated a key.
    if ((known?.id ?? null) !== instead_of)
      return refuse("precondition_failed", { what: "the key for logins" });
    const hadNodes = state.topicVersions.nodes > 0;
    state.loginKeys.clear();
    state.loginKeys.set(id, { id, asOf: as_of, clearUntil: known?.clearUntil ?? (hadNodes ? index : 0) });
    const gone: Touched[] = known === null || known.id === id ? [] : [{ ...set(known.id), op: "delete" }];
    return done([...gone, set(id)]);
  },
);

const SealedNode = Type.Object({
  uuid: Uuid,
  /** Version of the node's record when its logins were read. Absent for nodes in an immutable configuration version. */
  as_of: Type.Optional(Count),
  user: Type.Optional(SealedLogin),
  repl_user: Type.Optional(SealedLogin),
});
type SealedNode = Static<typeof SealedNode>;

/** Stores logins re-encrypted with the active key, in registered nodes or in one configuration version. */
const sealLogins = ruleSince(
  LOGINS_LEVEL,
  { version: Type.Optional(Count), nodes: Type.Array(SealedNode, { maxItems: SEALED_NODES_MAX }) },
  (state, { version, nodes }, { index }) => {
    const found = version === undefined ? sealStaged(state, nodes) : sealFrozen(state, version, nodes);
    const known = loginKeyOf(state);
    if (known === null || !found.wereClear) return { ...done([]), rewritten: found.rewritten };
    state.loginKeys.set(known.id, { ...known, clearUntil: index });
    return { ...done([set(known.id)]), rewritten: found.rewritten };
  },
);

interface Found {
  readonly rewritten: readonly Touched[];
  /** Whether any of the logins was in clear text. */
  readonly wereClear: boolean;
}

function sealStaged(state: RegistryState, nodes: readonly SealedNode[]): Found {
  const rewritten: Touched[] = [];
  let wereClear = false;
  for (const sealed of nodes) {
    const { uuid, as_of } = sealed;
    const known = state.nodes.get(uuid);
    if (known === undefined || versionOf(state, "nodes", uuid) !== as_of) continue;
    wereClear ||= isClear(known, sealed);
    state.nodes.set(uuid, withSealed(known, sealed));
    rewritten.push({ topic: "nodes", op: "set", id: uuid });
  }
  return { rewritten, wereClear };
}

function sealFrozen(state: RegistryState, version: number, nodes: readonly SealedNode[]): Found {
  const known = state.configVersions.get(version);
  if (known === undefined) return { rewritten: [], wereClear: false };
  const byUuid = new Map(nodes.map((sealed) => [sealed.uuid, sealed]));
  let wereClear = false;
  const rewritten = known.nodes.map((node) => {
    const sealed = byUuid.get(node.uuid);
    if (sealed === undefined) return node;
    wereClear ||= isClear(node, sealed);
    return withSealed(node, sealed);
  });
  state.configVersions.set(version, { ...known, nodes: rewritten });
  return { rewritten: [{ topic: "configVersions", op: "set", id: String(version) }], wereClear };
}

function isClear({ user, replUser }: RegisteredNode, sealed: SealedNode): boolean {
  return (
    (sealed.user !== undefined && typeof user === "string") ||
    (sealed.repl_user !== undefined && typeof replUser === "string")
  );
}

/** Replaces only the logins that the node already has. */
function withSealed(node: RegisteredNode, { user, repl_user }: SealedNode): RegisteredNode {
  return {
    ...node,
    ...(user === undefined || node.user === undefined ? {} : { user }),
    ...(repl_user === undefined || node.replUser === undefined ? {} : { replUser: repl_user }),
  };
}

function set(id: string): Touched {
  return { topic: "loginKeys", op: "set", id };
}

export const loginRules = {
  "login_key.use": useKey,
  "logins.seal": sealLogins,
};
