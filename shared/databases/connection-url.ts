import { DEFAULT_ENGINE, ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Source } from "./desired-state.ts";
import { DEFAULT_USER } from "./proxy-user-variants.ts";
import { wasRecovered } from "#shared/registry/queries/awaited-data.ts";
import { databaseNamed } from "#shared/registry/queries/databases.ts";
import { percentDecoded } from "#shared/lib/percent-decoded.ts";

const NO_TLS_QUERY = "?sslmode=disable";

interface Login {
  readonly user: string | null;
  readonly password: string | null;
  /** Null: the client may choose. */
  readonly isSecure: boolean | null;
}

export function connectionUrlOf(
  engine: EngineKind,
  address: string,
  { user, password, isSecure }: Login,
): string {
  const quoted = [user, password].flatMap((part) => (part === null ? [] : [encodeURIComponent(part)]));
  const login = user === null ? "" : `${quoted.join(":")}@`;
  const { urlSchemes, relayedTls } = ENGINES[engine];
  const scheme = urlSchemes === null ? "" : `${urlSchemes[isSecure ? "tls" : "plain"]}://`;
  const dbname = dbnameOf(engine, user);
  const path = dbname === null ? "" : `/${encodeURIComponent(dbname)}`;
  // Go's lib/pq requires TLS unless the URL rules it out, and no value for "either" suits all clients.
  const query = relayedTls === null || isSecure === null ? "" : isSecure ? relayedTls.urlQuery : NO_TLS_QUERY;
  return `${scheme}${login}${address}${path}${query}`;
}

/** Returns the database that all logins name within the server, or null if the engine has none. */
export function dbnameOf(engine: EngineKind, applicationUser: string | null): string | null {
  return ENGINES[engine].hasDbname ? applicationUser : null;
}

export interface ProxyAccess {
  readonly engine: EngineKind;
  readonly url: string;
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly password: string;
  /** Empty if the engine has none. */
  readonly dbname: string;
}

/** Returns a database's URL at a host's proxy, which follows the primary. Null if it is unknown or has no port. */
export function proxyAccessOf(
  registry: Readonly<RegistryState>,
  name: string,
  { address, openLogins }: { readonly address: string; readonly openLogins: DecryptLogins },
): ProxyAccess | null {
  const database = databaseNamed(registry, name);
  // After a recovery, a workload may be started without a database that no host runs yet.
  if (database === undefined || !(database.isHosted || wasRecovered(registry))) return null;
  const {
    engine = DEFAULT_ENGINE,
    port,
    tls,
    replicas: [node],
  } = database;
  if (port === null || node === undefined) return null;
  const [user = null, password = null] = openLogins(node).user?.split(/:(.*)/s) ?? [];
  // The proxy is on the caller's own host, so the URL asks for TLS only where it is required.
  const isSecure = tls === "optional" ? null : tls === "required";
  const url = connectionUrlOf(engine, `${hostInUrl(address)}:${port}`, { user, password, isSecure });
  const dbname = dbnameOf(engine, user) ?? "";
  return { engine, url, host: address, port, user: user ?? "", password: password ?? "", dbname };
}

/**
 * Parses the URL of a Redis to follow. Returns null if the text is no URL. Throws `bad_request`, without quoting it.
 *
 * @param password Takes the place of one in the URL.
 */
export function parseSourceUrl(text: string, password?: string): Source | null {
  if (!text.includes("://")) return null;
  const invalid = (rule: string) => new AppError("bad_request", { field: "from", rule });
  const url = URL.parse(text);
  if (url?.protocol === "rediss:")
    throw invalid(
      "cannot use TLS, because Redis would not verify the server's name; import an RDB file, or use a tunnel",
    );
  if (url === null || !/^(?:redis|valkey):$/.test(url.protocol) || !/^[\w.:[\]-]+$/.test(url.hostname))
    throw invalid("must be a URL such as redis://HOST:6379 or postgresql://USER@HOST/DATABASE");
  const address = `${url.hostname}:${url.port || 6379}`;
  const secret = password ?? percentDecoded(url.password);
  if (secret === "" && url.username !== "") throw invalid("names a user, but no password");
  const name = percentDecoded(url.username) || DEFAULT_USER;
  if (name.includes(":")) throw invalid("must not have a colon in its user name");
  return { address, login: secret === "" ? null : { name, password: secret } };
}
