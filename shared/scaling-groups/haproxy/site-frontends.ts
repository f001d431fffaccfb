import { isWildcard, namesOf, type Https } from "#shared/model/https.ts";
import { fnv1a64 } from "#shared/registry/fnv-hash.ts";
import { CONNECTIONS_MAX, POOL_VARIABLE, RELAY_RULE, type Bind, type Frontend } from "./config.ts";
import { forwardingRules, HTTP_FRONTEND } from "./request-rules.ts";

// The frontends that all sites share: port 443, and port 80 for redirects and ACME's challenges.

export const HTTP_FRONTEND_NAME = "http";
const CLIENT_TIMEOUT = "timeout client 50s";
const CHALLENGE_PATH = String.raw`'^/\.well-known/acme-challenge/[A-Za-z0-9_-]{1,128}$'`;
const IS_ROUTED = `{ var(${POOL_VARIABLE}) -m found }`;

interface Site {
  readonly id: string;
  readonly https: Https;
}

export interface SiteListener {
  readonly name: string;
  readonly bind: Bind;
  readonly sites: readonly Site[];
}

export const poolOfSite = ({ id }: Pick<Site, "id">): string => `https-${id}`;
/** A host name may be longer than a file name. */
export const certificateFileOf = (name: string): string => `${fnv1a64(name)}.pem`;

/** Builds the frontend of port 443. `certified` are the names that have a certificate. */
export function httpsFrontend(
  listener: SiteListener,
  certified: readonly string[],
  trusted: readonly string[],
): Frontend {
  const { name, bind } = listener;
  const [routing, list] = [routingOf(listener), `${name}.list`];
  const lines = [
    ...HTTP_FRONTEND,
    CLIENT_TIMEOUT,
    ...forwardingRules(trusted, "https"),
    ...routing.lines,
    `http-request deny deny_status 421 unless ${IS_ROUTED} || partial`,
    `http-request deny deny_status 404 unless ${IS_ROUTED}`,
    RELAY_RULE,
    `use_backend %[var(${POOL_VARIABLE})]`,
  ];
  const bindOptions = `ssl crt-list ${list} strict-sni alpn h2,http/1.1`;
  const files = {
    ...routing.files,
    [list]: certified.map((one) => `${certificateFileOf(one)} ${one}\n`).join(""),
  };
  return { name, binds: [bind], bindOptions, connectionsMax: CONNECTIONS_MAX, lines, files };
}

/**
 * Builds the frontend of port 80. The response to a challenge is its token and the account's thumbprint (RFC 8555,
 * 8.3), so every host can give it without knowing the order, and it helps no other account.
 */
export function httpFrontend(listener: SiteListener, thumbprint: string | null): Frontend {
  const [{ name, bind, sites }, routing] = [listener, routingOf(listener)];
  const challenge = `lf-string '%[path,field(4,/)].${thumbprint}' if { path -m reg ${CHALLENGE_PATH} }`;
  const redirecting = sites.filter(({ https }) => https.redirect === true);
  const lines = [
    ...HTTP_FRONTEND,
    CLIENT_TIMEOUT,
    ...(thumbprint === null ? [] : [`http-request return status 200 content-type text/plain ${challenge}`]),
    ...routing.lines,
    ...redirecting.map((site) => `acl redirects var(${POOL_VARIABLE}) -m str ${poolOfSite(site)}`),
    ...(redirecting.length > 0
      ? ["http-request redirect prefix https://%[var(txn.host)] code 308 if redirects"]
      : []),
    "http-request deny deny_status 404",
  ];
  return { name, binds: [bind], connectionsMax: CONNECTIONS_MAX, lines, files: routing.files };
}

/** Sets a request's pool. An exact name goes before a wildcard, and then a longer path before a shorter one. */
function routingOf({ name: listener, sites }: SiteListener): Required<Pick<Frontend, "lines" | "files">> {
  const routes = sites.flatMap((site) =>
    namesOf(site.https).map((name) => ({ name, path: site.https.path ?? "", pool: poolOfSite(site) })),
  );
  const [file, setPool] = [`${listener}.map`, `http-request set-var(${POOL_VARIABLE})`];
  const rulesOf = (variable: string, own: typeof routes): readonly string[] => [
    ...own
      .filter(({ path }) => path !== "")
      .toSorted((a, b) => b.path.length - a.path.length)
      .flatMap(({ name, path, pool }) => [
        `acl partial var(${variable}) -m str ${name}`,
        `${setPool} str(${pool}) if !${IS_ROUTED} { var(${variable}) -m str ${name} } { path,concat(/) -m beg ${path}/ }`,
      ]),
    `${setPool} var(${variable}),map_str(${file}) unless ${IS_ROUTED}`,
  ];
  const { exact = [], wildcard = [] } = Object.groupBy(routes, ({ name }) =>
    isWildcard(name) ? "wildcard" : "exact",
  );
  const lines = [
    // A browser uses one connection for all names of a certificate, so SNI does not say which site it means.
    "http-request set-var(txn.host) req.hdr(host),field(1,:),lower",
    // The names of which only some paths may be served.
    "acl partial always_false",
    ...rulesOf("txn.host", exact),
    ...(wildcard.length === 0
      ? []
      : [
          `http-request set-var(txn.wildcard) 'var(txn.host),regsub("^[a-z0-9_-]+",*)' unless ${IS_ROUTED}`,
          ...rulesOf("txn.wildcard", wildcard),
        ]),
  ];
  const entries = routes.flatMap(({ name, path, pool }) => (path === "" ? `${name} ${pool}\n` : []));
  return { lines, files: { [file]: entries.join("") } };
}
