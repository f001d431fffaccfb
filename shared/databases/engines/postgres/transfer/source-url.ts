import { AppError } from "#shared/errors/app-error.ts";
import { percentDecoded } from "#shared/lib/percent-decoded.ts";

const SSL_MODES = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];
/** Others, such as `host` and `sslkey`, would get around the address rules or name files of the host. */
const PARAMETERS: Readonly<Record<string, readonly string[]>> = {
  sslmode: SSL_MODES,
  channel_binding: ["disable", "prefer", "require"],
};

/** A running server's database to copy. */
export interface SourceServer {
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly password: string;
  readonly dbname: string;
  readonly parameters: Readonly<Record<string, string>>;
}

export function isServerUrl(text: string): boolean {
  return /^postgres(?:ql)?:\/\//i.test(text);
}

/** Throws `bad_request`, without quoting the URL, which may hold a password. */
export function parseServerUrl(text: string): SourceServer {
  const invalid = (rule: string) => new AppError("bad_request", { field: "from", rule });
  const url = URL.parse(text);
  if (url === null || !/^[\w.:[\]-]+$/.test(url.hostname) || url.hash !== "" || url.username === "")
    throw invalid(
      "must be a URL such as postgresql://USER@HOST:5432/DATABASE, with one host; give the password with --from-password-file",
    );
  for (const [name, value] of url.searchParams) {
    const values = Object.hasOwn(PARAMETERS, name) ? PARAMETERS[name] : undefined;
    if (values === undefined)
      throw invalid(`can have no parameters but ${Object.keys(PARAMETERS).join(" and ")}`);
    if (!values.includes(value)) throw invalid(`needs one of ${values.join(", ")} for ${name}`);
  }
  const user = percentDecoded(url.username);
  const dbname = percentDecoded(url.pathname.slice(1)) || user;
  if (/\p{Cc}/u.test(user + dbname)) throw invalid("must not have control characters in its names");
  return {
    host: url.hostname.replaceAll(/^\[|\]$/g, ""),
    port: Number(url.port || 5432),
    user,
    password: percentDecoded(url.password),
    dbname,
    parameters: Object.fromEntries(url.searchParams),
  };
}

/** Anyone can get a public CA's certificate for a name of their own, so such a CA counts only if the name is checked. */
export function trustsHostCas({ parameters }: SourceServer): boolean {
  return parameters["sslmode"] === "verify-full";
}

/** Returns libpq's connection string without the password. `address` is the host's, which libpq then does not resolve. */
export function sourceConnectionOf(
  { host, port, user, dbname, parameters }: SourceServer,
  { address, authorities }: { readonly address: string; readonly authorities: string },
): string {
  const parts = {
    ...parameters,
    // With a root certificate, `require` would verify too.
    ...(parameters["sslmode"]?.startsWith("verify") === true && { sslrootcert: authorities }),
    host,
    hostaddr: address,
    port: String(port),
    user,
    dbname,
    gssencmode: "disable",
    connect_timeout: "15",
    keepalives_idle: "30",
    keepalives_interval: "10",
    keepalives_count: "6",
  };
  return Object.entries(parts)
    .map(([name, value]) => `${name}='${value.replaceAll(/['\\]/g, String.raw`\$&`)}'`)
    .join(" ");
}
