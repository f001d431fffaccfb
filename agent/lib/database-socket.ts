import { connect, type Socket, type TcpSocketConnectOpts, type SocketConstructorOpts } from "node:net";
import type { Duplex } from "node:stream";
import type { ConnectionOptions, PeerCertificate, SecureContext } from "node:tls";

export interface DatabaseTls {
  /** The CA of the server's certificate, in PEM. If absent, the caller has verified the server by other means. */
  readonly ca?: string;
  /** Further CAs that may have issued it. */
  readonly alsoTrusted?: readonly string[];
  /** The name that the server's certificate must have. Host names are never checked, as in Redis's own tools. */
  readonly commonName?: string;
  readonly cert?: string;
  readonly key?: string;
}

export interface DatabaseEndpoint {
  readonly host: string;
  readonly port: number;
  readonly tls?: DatabaseTls | null;
  /** A stream that carries the TLS records, instead of a new connection. */
  readonly transport?: Duplex;
}

/** Parsing the certificates would otherwise take longer than the handshake. */
const contexts = new WeakMap<DatabaseTls, SecureContext>();

/** Connects to a database. `onReady` is called once data can flow, after the TLS handshake if there is one. */
export function connectToDatabase(
  { host, port, tls = null, transport }: DatabaseEndpoint,
  onReady: () => void,
  options: Pick<SocketConstructorOpts & TcpSocketConnectOpts, "allowHalfOpen"> = {},
): Socket {
  if (tls === null) return connect({ host, port, ...options }, onReady);
  const { connect: connectSecurely } = process.getBuiltinModule("node:tls");
  return connectSecurely({ host, port, socket: transport, ...options, ...clientOptionsOf(tls) }, onReady);
}

/** Returns the options with which a TLS client verifies a database. */
export function clientOptionsOf(tls: DatabaseTls): ConnectionOptions {
  // The proxy and the lease watchdog load the TLS module only if they need it.
  const { createSecureContext } = process.getBuiltinModule("node:tls");
  const ca = tls.ca === undefined ? undefined : [tls.ca, ...(tls.alsoTrusted ?? [])];
  const secureContext =
    contexts.get(tls) ?? createSecureContext({ ...tls, ca, allowPartialTrustChain: true });
  contexts.set(tls, secureContext);
  const checkServerIdentity = (_host: string, { subject }: PeerCertificate): Error | undefined =>
    (tls.commonName ?? subject.CN) === subject.CN
      ? undefined
      : new Error("the certificate is another database's");
  return { secureContext, checkServerIdentity, rejectUnauthorized: tls.ca !== undefined };
}
