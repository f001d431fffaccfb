import { createHash } from "node:crypto";

import type { ManagedLogin } from "./response-schemas.ts";
import {
  CfgRefused,
  type Login,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import { portUser } from "#shared/databases/proxy-user-variants.ts";
import { isUriSafe, URI_LOGIN_RULE } from "#shared/databases/sharding/vshard-login.ts";

/** Tarantool's built-in users and roles. */
const RESERVED: ReadonlySet<string> = new Set(["admin", "guest", "public", "replication", "super"]);
/** The characters that Tarantool allows in names. */
const PRINTABLE = /^[^\p{C}\p{Zl}\p{Zp}]+$/u;

/** Hashes a password as Tarantool stores it ("chap-sha1"): SHA-1 twice, then base64. */
export function hashPassword(password: string): string {
  const once = createHash("sha1").update(password).digest();
  return createHash("sha1").update(once).digest("base64");
}

/** Returns the users that should exist. Throws `CfgRefused` for a login that Tarantool would reject. */
export function desiredLogins({
  user,
  replUser,
  vshardUser,
  replicaSet,
}: Pick<DesiredEngineState, "user" | "replUser"> & Partial<DesiredEngineState>): readonly ManagedLogin[] {
  const logins: ManagedLogin[] = [];
  for (const [purpose, login] of [
    ["user", user],
    ["repl_user", replUser],
    ["vshard_user", vshardUser ?? null],
  ] as const) {
    if (login === null) continue;
    if (!PRINTABLE.test(login.name))
      throw new CfgRefused(purpose, "the user name must consist of printable characters");
    if (RESERVED.has(login.name))
      throw new CfgRefused(
        purpose,
        "Tarantool reserves this name for a built-in user or role; choose another name",
      );
    logins.push({ name: login.name, purpose, hash: hashPassword(login.password) });
  }
  if (replUser !== null && !(isUriSafe(replUser) && replUser.password !== ""))
    throw new CfgRefused("repl_user", URI_LOGIN_RULE);
  if (user !== null && user.name === replUser?.name && user.password !== replUser.password)
    throw new CfgRefused(
      "repl_user",
      "has the same name as the application user but a different password; use the same password or another name",
    );
  if (user !== null && replicaSet?.hasReadPort === true)
    logins.push({
      name: portUser(user.name, "read"),
      purpose: "read_user",
      hash: hashPassword(user.password),
    });
  return logins;
}

export function changedLogins(
  current: readonly ManagedLogin[],
  desired: readonly ManagedLogin[],
): readonly string[] {
  return (["user", "repl_user", "read_user", "vshard_user"] as const).filter((purpose) => {
    const [before, after] = [current, desired].map((logins) =>
      logins.find((login) => login.purpose === purpose),
    );
    return before?.name !== after?.name || before?.hash !== after?.hash;
  });
}

export function replicationUri({ name, password }: Login, address: string): string {
  return `${name}:${password}@${address}`;
}
