import type { Login } from "#shared/databases/desired-state.ts";

const URI_SAFE = /^[\w!$&'()*+,\-.;=~]+$/;
export const URI_LOGIN_RULE = "may consist of letters, digits and !$&'()*+,-.;=_~ only";

/** Whether a login fits into a Tarantool URI, which has no escaping. */
export function isUriSafe({ name, password }: Login): boolean {
  return URI_SAFE.test(name) && URI_SAFE.test(name + password);
}

/** Returns the login that a shard has for vshard, if vshard cannot use the application's; otherwise null. */
export function substituteLoginOf(login: Login | null): Login | null {
  if (login === null || isUriSafe(login)) return null;
  const password = login.password.replaceAll(/[^\da-z]/gi, (char) => `_${char.charCodeAt(0)}_`);
  return { name: "muster_vshard", password };
}
