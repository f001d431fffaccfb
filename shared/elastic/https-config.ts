import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { fnv1a64 } from "#shared/registry/fnv-hash.ts";
import type { Backend } from "./balancer-backends.ts";
import { ADMIN_SOCKET_LINE, CONNECTIONS_MAX, sections, TUNNEL_IDLE_TIMEOUT_MS } from "./haproxy-config.ts";

// One HAProxy per host terminates TLS for all groups, and passes each request to the group's address on the same host.
// It knows no instances, so a rollout does not concern it, and an old worker still routes correctly after a reload.

export const CERTIFICATE_LIST_FILE = "certificates.list";

export interface Site {
  /** The ID of the scaling group. */
  readonly id: string;
  readonly host: string;
  /** Identifies the certificate chain. */
  readonly fingerprint: string;
  readonly backend: Backend;
}

export interface HttpsSpec {
  readonly listen: string;
  readonly port: number;
  readonly sites: readonly Site[];
}

export const certificateFileOf = ({ id }: Pick<Site, "id">): string => `${id}.pem`;

export function certificateList({ sites }: HttpsSpec): string {
  return sites.map((site) => `${certificateFileOf(site)} ${site.host}\n`).join("");
}

/** Returns the text by which a worker reports which spec it runs: the port and a hash. */
export function httpsDescriptionOf(spec: HttpsSpec): string {
  return `${spec.port} ${fnv1a64(httpsConfig(spec, spec.sites.map(({ fingerprint }) => fingerprint).join(" ")))}`;
}

export function httpsConfig({ listen, port, sites }: HttpsSpec, description: string): string {
  const tls = `ssl crt-list ${CERTIFICATE_LIST_FILE} strict-sni alpn h2,http/1.1`;
  return sections({
    global: [
      `${ADMIN_SOCKET_LINE} expose-fd listeners`,
      `maxconn ${CONNECTIONS_MAX}`,
      "no strict-limits",
      `description ${description}`,
      `hard-stop-after ${TUNNEL_IDLE_TIMEOUT_MS}ms`,
      "ssl-default-bind-options ssl-min-ver TLSv1.2",
      "ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20",
      "ssl-load-extra-files none",
    ],
    defaults: [
      "mode http",
      "timeout connect 3s",
      "timeout client 50s",
      "timeout server 10m",
      `timeout tunnel ${TUNNEL_IDLE_TIMEOUT_MS}ms`,
      "timeout http-request 10s",
      "retries 3",
      "option idle-close-on-response",
    ],
    "frontend clients": [
      `bind ${hostInUrl(listen)}:${port}${listen === "::" ? " v4v6" : ""} ${tls}`,
      "http-request del-header Forwarded",
      "http-request del-header X-Forwarded-Host",
      "http-request del-header X-Forwarded-For",
      "option forwardfor",
      "http-request set-header X-Forwarded-Proto https",
      // A browser uses one connection for all names of a certificate, so SNI does not say which group it means.
      ...sites.map(
        ({ id, host }) => `use_backend ${id} if { req.hdr(host),field(1,:),lower -m str ${host} }`,
      ),
      "default_backend unknown",
    ],
    "backend unknown": ["http-request deny deny_status 421"],
    ...Object.fromEntries(
      sites.map(({ id, backend }) => [
        `backend ${id}`,
        // A connection that is kept for later could be closed by the other side just as a request is sent on it.
        ["option http-server-close", `server address ${hostInUrl(backend.address)}:${backend.port}`],
      ]),
    ),
  });
}
