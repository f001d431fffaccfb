import { request } from "node:https";
import type { IncomingMessage } from "node:http";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { errorCode } from "#shared/lib/system-error-code.ts";
import { type NodeAddress, parseNodeAddress } from "./parse-peer-address.ts";
import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import { joinOrderOf } from "#shared/cluster/bootstrap/choose-host-address.ts";
import { MeshContact } from "#shared/contract/native-api.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { CONTACT_BYTES_MAX } from "#shared/lib/limits.ts";

/** Timeouts for connecting and then for the response; the agent may be busy with many concurrent joins. */
const CONNECT_MS_MAX = 5000;
const RESPONSE_MS_MAX = 15_000;

/** The part of `GET /muster/v1/mesh` that is read here. */
const Identity = Type.Pick(MeshContact, ["peer_id", "mesh_addrs", "cluster_id"]);

/** The agent at the address is in no cluster. It may be creating one at this moment. */
export class NoClusterYet extends Error {
  override readonly name = "NoClusterYet";
  readonly peer: MemberId;

  constructor(message: string, peer: MemberId) {
    super(message);
    this.peer = peer;
  }
}

interface ResolveOptions {
  /**
   * PEM CAs, one of which must have issued the agent's certificate for this address. If empty or absent, any
   * certificate is accepted.
   */
  readonly trustedCa?: string;
  /** Which of the host name's IP addresses to query. Defaults to the first that responds. */
  readonly ip?: string;
}

/**
 * Finds the peer id and mesh addresses of the agent at an API address. Rejects with NoClusterYet, or with an Error whose message is the
 * cause to report in connect_error.
 */
export type ResolvePeer = (
  address: string,
  apiPort: number,
  signal: AbortSignal,
  how?: ResolveOptions,
) => Promise<PeerAddresses>;

/**
 * Fetches an agent's mesh identity from its REST API. Most agents use a self-signed certificate, which suffices for a
 * password or token join: an impostor cannot prove on the mesh that it holds the verifier or token keys.
 *
 * In a certificate join the cluster does not authenticate on the mesh, so the joiner relies on this response alone.
 * With `trustedCa`, the API certificate must come from one of those CAs and match the queried address or name (RFC
 * 6125), since the CA may certify other servers. Without it, any agent reached is trusted (see `unverifiedClusterWarning`).
 */
export const resolvePeer: ResolvePeer = async (address, apiPort, signal, how = {}) => {
  const { host, port } = parseNodeAddress(address, apiPort);
  const timeout = new AbortController();
  let limitMs = CONNECT_MS_MAX;
  const giveUp = (): void => timeout.abort(new Error(`no response within ${limitMs / 1000} s`));
  let timer = setTimeout(giveUp, limitMs);
  let named: string | undefined;
  const onConnect = (remoteAddress: string | undefined): void => {
    named = remoteAddress;
    clearTimeout(timer);
    limitMs = RESPONSE_MS_MAX;
    timer = setTimeout(giveUp, limitMs);
  };
  try {
    const body = await get({ host, port }, how, onConnect, AbortSignal.any([signal, timeout.signal]));
    const identity: unknown = JSON.parse(body);
    if (!Value.Check(Identity, identity)) throw new Error("the remote server is not a muster agent");
    if (identity.cluster_id === null)
      throw new NoClusterYet("the remote agent is not in a cluster", identity.peer_id);
    return { peer: identity.peer_id, meshAddrs: joinOrderOf(identity.mesh_addrs, named) };
  } catch (error) {
    if (signal.aborted) throw signal.reason;
    if (error instanceof NoClusterYet) throw error;
    if (timeout.signal.aborted) throw timeout.signal.reason;
    throw new Error(causeOf(error), { cause: error });
  } finally {
    clearTimeout(timer);
  }
};

function get(
  { host, port }: NodeAddress,
  { trustedCa = "", ip }: ResolveOptions,
  onConnect: (remoteAddress: string | undefined) => void,
  signal: AbortSignal,
): Promise<string> {
  const trust =
    trustedCa === "" ? { rejectUnauthorized: false } : { rejectUnauthorized: true, ca: trustedCa };
  return new Promise((resolve, reject) => {
    const options = {
      ...(ip === undefined ? { host } : { host: ip, servername: host }),
      port,
      path: "/muster/v1/mesh",
      headers: { accept: "application/json" },
      ...trust,
      agent: false as const,
      signal,
    };
    const outgoing = request(options, (response) => {
      read(response).then(resolve, reject);
    });
    outgoing.on("socket", (socket) => socket.once("connect", () => onConnect(socket.remoteAddress)));
    outgoing.on("error", reject);
    outgoing.end();
  });
}

async function read(response: IncomingMessage): Promise<string> {
  if (response.statusCode !== 200) {
    response.destroy();
    throw new Error(`the remote server is not a muster agent (status ${response.statusCode})`);
  }
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    if (bytes > CONTACT_BYTES_MAX)
      throw new Error("the remote server is not a muster agent (the response is too large)");
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString("utf8");
}

const UNTRUSTED = "the server's certificate is not signed by credentials.trusted_ca";

const CAUSES: Readonly<Record<string, string>> = {
  ENOTFOUND: "the name cannot be resolved",
  EAI_AGAIN: "the name cannot be resolved at the moment",
  ECONNREFUSED: "the connection was refused",
  ECONNRESET: "the connection was reset",
  EHOSTUNREACH: "no route to host",
  ENETUNREACH: "no route to host",
  ETIMEDOUT: "the connection timed out",
  EPROTO: "the remote server does not speak TLS",
  ERR_TLS_CERT_ALTNAME_INVALID:
    "the server's certificate does not match this address; use a name or address that the certificate lists",
  CERT_HAS_EXPIRED: "the server's certificate has expired",
  CERT_NOT_YET_VALID: "the server's certificate is not valid yet",
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED,
};

function causeOf(error: unknown): string {
  // If all addresses of a host name failed, report the first failure.
  const one: unknown = error instanceof AggregateError ? (error.errors[0] ?? error) : error;
  if (one instanceof SyntaxError) return "the remote server is not a muster agent (the response is not JSON)";
  if (!(one instanceof Error)) return String(one);
  const code = errorCode(one) ?? "";
  if (code.startsWith("ERR_SSL")) return "the remote server does not speak TLS";
  return CAUSES[code] ?? one.message;
}
