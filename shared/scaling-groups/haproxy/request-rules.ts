// The rules that frontends for HTTP share.

export const HTTP_FRONTEND = [
  "mode http",
  "timeout http-request 10s",
  // An old worker that closed an idle connection could cross with the client's next request.
  "option idle-close-on-response",
];

/** The headers from which applications take a client's address, or the scheme, host or path that it asked for. */
const FORWARDING_HEADERS = [
  "(x-)?(original-)?forwarded(-.*)?",
  "x-original-(for|host|proto|prefix|url|uri)",
  "x-rewrite-url",
  "x-(url-)?scheme",
  "front-end-https",
  "(x-)?((true|cluster|proxy|wl-proxy|fastly|fly|incap)-)?client-ip",
  "x-(real|originating|remote|proxyuser)-ip",
  "x-remote-addr",
  "(cf|do)-connecting-ip(v6)?",
  "cf-(pseudo-ipv4|visitor)",
  "cloudfront-(viewer-address|forwarded-proto)",
  "fastly-ssl",
  "x-appengine-user-ip",
  "x-azure-(client|socket)ip",
  "x-envoy-external-address",
];
/** Gateways such as WSGI's and PHP's give `-`, `_` and other punctuation in a header's name the same meaning. */
const FORWARDING_PATTERN = `'^(${FORWARDING_HEADERS.join("|").replaceAll("-", "[^a-z0-9]")})$'`;

/** Returns the rules that remove the forwarding headers of all clients outside the `trusted` networks. */
export function forwardingFilter(trusted: readonly string[]): readonly string[] {
  return [
    "acl trusted always_false",
    ...trusted.map((network) => `acl trusted src ${network}`),
    `http-request del-header ${FORWARDING_PATTERN} -m reg unless trusted`,
  ];
}

/** Returns the rules that filter the forwarding headers, and add the load balancer's own. */
export function forwardingRules(trusted: readonly string[], entrance: "port" | "https"): readonly string[] {
  const secure =
    "http-request set-header X-Forwarded-Proto https unless { req.hdr(X-Forwarded-Proto) -m found }";
  return [...forwardingFilter(trusted), ...(entrance === "https" ? [secure] : []), "option forwardfor"];
}
