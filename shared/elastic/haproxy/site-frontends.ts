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
export const certificateListOf = ({ name }: Pick<SiteListener, "name">): string => `${name}.list`;

export function certificateList(names: readonly string[]): string {
  return names.map((name) => `${certificateFileOf(name)} ${name}\n`).join("");
}

export function httpsFrontend(listener: SiteListener, trusted: readonly string[]): Frontend {
  const { name, bind, sites } = listener;
  const lines = [
    ...HTTP_FRONTEND,
    CLIENT_TIMEOUT,
    ...forwardingRules(trusted, "https"),
    ...routingRules(sites),
    `http-request deny deny_status 421 unless ${IS_ROUTED} || ${isKnownName(sites)}`,
    `http-request deny deny_status 404 unless ${IS_ROUTED}`,
    RELAY_RULE,
    `use_backend %[var(${POOL_VARIABLE})]`,
  ];
  const bindOptions = `ssl crt-list ${certificateListOf(listener)} strict-sni alpn h2,http/1.1`;
  return { name, binds: [bind], bindOptions, connectionsMax: CONNECTIONS_MAX, lines };
}

/**
 * Builds the frontend of port 80. The response to a challenge is its token and the account's thumbprint (RFC 8555,
 * 8.3), so every host can give it without knowing the order, and it helps no other account.
 */
export function httpFrontend({ name, bind, sites }: SiteListener, thumbprint: string | null): Frontend {
  const challenge = `lf-string '%[path,field(4,/)].${thumbprint}' if { path -m reg ${CHALLENGE_PATH} }`;
  const redirecting = sites.filter(({ https }) => https.redirect === true);
  const lines = [
    ...HTTP_FRONTEND,
    CLIENT_TIMEOUT,
    ...(thumbprint === null ? [] : [`http-request return status 200 content-type text/plain ${challenge}`]),
    ...routingRules(sites),
    ...redirecting.map((site) => `acl redirects var(${POOL_VARIABLE}) -m str ${poolOfSite(site)}`),
    ...(redirecting.length > 0
      ? ["http-request redirect prefix https://%[var(txn.host)] code 308 if redirects"]
      : []),
    "http-request deny deny_status 404",
  ];
  return { name, binds: [bind], connectionsMax: CONNECTIONS_MAX, lines };
}

/** Sets a request's pool. An exact name goes before a wildcard, and then a longer path before a shorter one. */
function routingRules(sites: readonly Site[]): readonly string[] {
  const routes = sites.flatMap((site) => {
    const { path = "" } = site.https;
    return namesOf(site.https).map((name) => ({ name, path, pool: poolOfSite(site) }));
  });
  const ordered = routes.toSorted(
    (a, b) => Number(isWildcard(a.name)) - Number(isWildcard(b.name)) || b.path.length - a.path.length,
  );
  return [
    // A browser uses one connection for all names of a certificate, so SNI does not say which site it means.
    "http-request set-var(txn.host) req.hdr(host),field(1,:),lower",
    ...(routes.some(({ name }) => isWildcard(name))
      ? [`http-request set-var(txn.wildcard) 'var(txn.host),regsub("^[a-z0-9_-]+",*)'`]
      : []),
    ...ordered.flatMap(({ name, path, pool }) => {
      const isName = `{ var(${isWildcard(name) ? "txn.wildcard" : "txn.host"}) -m str ${name} }`;
      const isPath = path === "" ? "" : ` { path,concat(/) -m beg ${path}/ }`;
      return [
        ...(path === "" ? [] : [`acl partial ${isName.slice(2, -2)}`]),
        `http-request set-var(${POOL_VARIABLE}) str(${pool}) if !${IS_ROUTED} ${isName}${isPath}`,
      ];
    }),
  ];
}

/** The condition that a request names a site of which only some paths are served. */
function isKnownName(sites: readonly Site[]): string {
  return sites.some(({ https }) => https.path !== undefined) ? "partial" : "FALSE";
}
