import {
  LOGIN_FIELDS,
  type LoginField,
  type DecryptedNode,
  type EncryptedLogin,
  type RegisteredNode,
  type StoredLogin,
} from "#shared/registry/records/database-node.ts";
import type { LoginKey } from "#shared/registry/records/database-login-encryption-key.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { appliedConfiguration } from "./database-config.ts";

/** Returns the active login encryption key; null before the first. */
export function loginKeyOf({ loginKeys }: Pick<RegistryState, "loginKeys">): LoginKey | null {
  for (const key of loginKeys.values()) return key;
  return null;
}

/** Whether a removed host may still have this login key. */
export function isKeyExposed({ tombstones }: Pick<RegistryState, "tombstones">, { asOf }: LoginKey): boolean {
  for (const removedAt of tombstones.values()) if (removedAt > asOf) return true;
  return false;
}

export type LoginHolder = Pick<RegisteredNode, "uuid" | "hostname" | "name" | LoginField>;

/** Returns the logins that a host must be able to decrypt. A node appears twice if it is both applied and staged. */
export function loginHolders(state: Readonly<RegistryState>): LoginHolder[] {
  const staged = [...state.nodes.values()];
  // Replacing a host moves its agent's registration to another UUID in the draft only. It is still one node.
  const logins = staged.flatMap((node) => LOGIN_FIELDS.map((field) => node[field]));
  const moved = new Set(logins.map((login) => (typeof login === "object" ? login.node : undefined)));
  const applied = appliedConfiguration(state)?.nodes ?? [];
  return [...applied.filter(({ uuid }) => state.nodes.has(uuid) || !moved.has(uuid)), ...staged];
}

export function holdsClearLogins({ nodes, configVersions }: Readonly<RegistryState>): boolean {
  const isClear = (node: RegisteredNode): boolean =>
    LOGIN_FIELDS.some((field) => typeof node[field] === "string");
  for (const node of nodes.values()) if (isClear(node)) return true;
  for (const version of configVersions.values()) if (version.nodes.some(isClear)) return true;
  return false;
}

/** Decrypts a node's logins, or throws. */
export type DecryptLogins = (node: RegisteredNode) => DecryptedNode;

/** Reads logins in a registry that never had an encryption key. */
export const inClearText: DecryptLogins = (node) => {
  if (LOGIN_FIELDS.some((field) => typeof node[field] === "object"))
    throw new Error("these logins are encrypted");
  return node as DecryptedNode;
};

const NONCE_AND_TAG_BYTES = 28;

/** Returns the size of the login as a JSON string. The cipher adds no padding. */
function cleartextBytesOf({ sealed: encrypted }: EncryptedLogin): number {
  return Math.floor(((encrypted.length - encrypted.lastIndexOf(".") - 1) * 3) / 4) - NONCE_AND_TAG_BYTES;
}

/** Whether a login is `NAME:`. That follows from its size, so it needs no key. */
export function hasEmptyPassword(login: StoredLogin): boolean {
  if (typeof login === "string") return /^[^:]*:$/.test(login);
  const empty = new TextEncoder().encode(JSON.stringify(`${login.name}:`));
  return login.name !== undefined && cleartextBytesOf(login) === empty.length;
}

/** Returns the characters that login encryption adds to a node record. Size limits apply to the cleartext. */
export function encryptionOverhead(node: RegisteredNode): number {
  let excess = 0;
  for (const field of LOGIN_FIELDS) {
    const login = node[field];
    if (typeof login !== "object") continue;
    excess += JSON.stringify(login).length - cleartextBytesOf(login);
  }
  return excess;
}
