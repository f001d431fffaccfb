import type { ReencryptedLogins } from "#agent/ports/database-logins.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import {
  loginHolders,
  loginKeyOf,
  type LoginHolder,
} from "#shared/registry/queries/database-login-encryption.ts";
import {
  LOGIN_FIELDS,
  type LoginField,
  type RegisteredNode,
  type EncryptedLogin,
  type StoredLogin,
} from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { keyIdOf, type LoginKey, type LoginLocation } from "./database-login-cipher.ts";
import { acmeKeysOf, type EncryptedValue } from "#shared/registry/queries/site-certificates.ts";
import { valueKeyIds } from "./value-cipher.ts";

type Keys = ReadonlyMap<string, LoginKey>;

/** Result of decrypting a login: the plaintext, the ID of the missing key, or corruption. */
export type DecryptResult =
  | { readonly login: string }
  | { readonly missing: string }
  | { readonly damaged: true };

export function decryptLogin(
  node: RegisteredNode,
  field: LoginField,
  stored: StoredLogin,
  keys: Keys,
): DecryptResult {
  if (typeof stored === "string") return { login: stored };
  const id = keyIdOf(stored.sealed);
  const key = keys.get(id);
  if (key === undefined) return { missing: id };
  const login = key.decrypt(stored.sealed, { node: stored.node ?? node.uuid, field });
  return login === null ? { damaged: true } : { login };
}

export function encryptLogin(login: string, node: string, field: LoginField, key: LoginKey): EncryptedLogin {
  const colon = field === "extraLogins" ? -1 : login.indexOf(":");
  const encrypted = key.encrypt(login, { node, field });
  return colon === -1 ? { sealed: encrypted } : { name: login.slice(0, colon), sealed: encrypted };
}

/** Returns a node's logins re-encrypted with key `id`, omitting those that are current or unreadable. */
export function reencryptLogins(node: RegisteredNode, keys: Keys, id: string): ReencryptedLogins {
  const key = keys.get(id);
  const found: { [F in LoginField]?: EncryptedLogin } = {};
  for (const field of LOGIN_FIELDS) {
    const stored = node[field];
    if (key === undefined || stored === undefined) continue;
    if (typeof stored === "object" && stored.node === undefined && keyIdOf(stored.sealed) === id) continue;
    const decrypted = decryptLogin(node, field, stored, keys);
    if ("login" in decrypted) found[field] = encryptLogin(decrypted.login, node.uuid, field, key);
  }
  return found;
}

/** Returns a secret's ciphertext under key `id`, or null if it is current or unreadable. */
export function reencryptSecret(
  { context, ciphertext }: EncryptedValue,
  keys: Keys,
  id: string,
): string | null {
  if (keyIdOf(ciphertext) === id) return null;
  const location = secretLocation(context);
  const value = keys.get(keyIdOf(ciphertext))?.decrypt(ciphertext, location) ?? null;
  return value === null ? null : (keys.get(id)?.encrypt(value, location) ?? null);
}

export const secretLocation = (what: string): LoginLocation => ({ node: what, field: "user" });

export function encryptCommandLogins<C extends Command>(command: C, key: LoginKey): C {
  if (command.type !== "node.register" && command.type !== "node.update") return command;
  const { user, repl_user, ...rest } = command;
  if (user === undefined && repl_user === undefined) return command;
  const { uuid } = command;
  return {
    ...rest,
    ...(user === undefined ? {} : { sealed_user: encryptLogin(user, uuid, "user", key) }),
    ...(repl_user === undefined ? {} : { sealed_repl_user: encryptLogin(repl_user, uuid, "replUser", key) }),
  } as C;
}

export function hasLogins(command: Command): boolean {
  if (command.type !== "node.register" && command.type !== "node.update") return false;
  return command.user !== undefined || command.repl_user !== undefined;
}

export function requiredKeyIds(state: Readonly<RegistryState>): Set<string> {
  const needed = new Set(valueKeyIds(state));
  const inUse = loginKeyOf(state);
  if (inUse !== null) needed.add(inUse.id);
  for (const node of loginHolders(state)) for (const id of keyIdsOf(node)) needed.add(id);
  for (const { ciphertext } of [...state.secrets.values(), ...acmeKeysOf(state)])
    needed.add(keyIdOf(ciphertext));
  return needed;
}

export function keyIdsOf(node: LoginHolder): string[] {
  return LOGIN_FIELDS.flatMap((field) => {
    const login = node[field];
    return typeof login === "object" ? [keyIdOf(login.sealed)] : [];
  });
}
