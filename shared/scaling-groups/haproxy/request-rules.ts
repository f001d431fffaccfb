// The rules that frontends for HTTP share.

export const HTTP_FRONTEND = [
  "mode http",
  "timeout http-request 10s",
  // An old worker that closed an idle connection could cross with the client's next request.
  "option idle-close-on-response",
];

/** Gateways such as WSGI's read `_` in a header's name as `-`. */
const FORWARDING_HEADERS = "'^(forwarded|x[-_]forwarded[-_].*|x[-_]real[-_]ip)$'";
/** What a site removes if no proxy is trusted. */
const CLIENT_HEADERS = ["Forwarded", "X-Forwarded-Host", "X-Forwarded-For", "X-Real-IP"];
const SECURE = "http-request set-header X-Forwarded-Proto https";

/** Returns the rules for forwarding headers. Without trusted networks, a group's port believes all clients. */
export function forwardingRules(trusted: readonly string[], entrance: "port" | "https"): readonly string[] {
  const isSite = entrance === "https";
  const rules =
    trusted.length > 0
      ? [
          ...trusted.map((network) => `acl trusted src ${network}`),
          `http-request del-header ${FORWARDING_HEADERS} -m reg unless trusted`,
          ...(isSite ? [`${SECURE} unless { req.hdr(X-Forwarded-Proto) -m found }`] : []),
        ]
      : isSite
        ? [...CLIENT_HEADERS.map((name) => `http-request del-header ${name}`), SECURE]
        : [];
  return [...rules, "option forwardfor"];
}
