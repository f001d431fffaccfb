import { Type } from "typebox";

import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import { JOIN_TOKEN_PREFIX } from "#shared/contract/bootstrap.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { TOKEN_CHARS_MAX, TOKEN_PEERS_MAX } from "#shared/lib/limits.ts";
import { ClusterId, Peer } from "./field-schemas.ts";

const ADDRESSES_PER_PEER_MAX = 8;

const Content = Type.Object({
  id: Type.String({ minLength: 1, maxLength: 64 }),
  /** The token secret: at least 128 bits; this agent generates 256. */
  secret: Type.String({ minLength: 22, maxLength: 128, pattern: "^[A-Za-z0-9_-]+$" }),
  cluster_id: ClusterId,
  peers: Type.Array(
    Type.Object({
      peer: Peer,
      mesh_addrs: Type.Array(Type.String({ minLength: 1, maxLength: 256 }), {
        maxItems: ADDRESSES_PER_PEER_MAX,
      }),
    }),
    { minItems: 1, maxItems: TOKEN_PEERS_MAX },
  ),
});

/**
 * Contents of a join token: the cluster id, the secret, and the members to contact. Their peer ids are pinned, so the
 * joiner never uses any other agent.
 */
export interface TokenContent {
  readonly id: string;
  readonly secret: string;
  readonly clusterId: string;
  readonly peers: readonly PeerAddresses[];
}

/** Encodes a join token, dropping peers from the end of the list until it fits `TOKEN_CHARS_MAX`. */
export function encodeToken({ id, secret, clusterId, peers }: TokenContent): string {
  const listed = peers.slice(0, TOKEN_PEERS_MAX).map(({ peer, meshAddrs }) => ({
    peer,
    mesh_addrs: meshAddrs.slice(0, ADDRESSES_PER_PEER_MAX),
  }));
  for (;;) {
    const json = JSON.stringify({ id, secret, cluster_id: clusterId, peers: listed });
    const text = JOIN_TOKEN_PREFIX + Buffer.from(json, "utf8").toString("base64url");
    if (text.length <= TOKEN_CHARS_MAX || listed.length <= 1) return text;
    listed.pop();
  }
}

/** Decodes a join token. Throws `config_error`, which never quotes the token. */
export function decodeToken(text: string): TokenContent {
  const content = validOrNull(Content, parsePayload(text.trim()));
  if (content === null) {
    const rule = `is not a valid join token; pass the whole string, which begins with ${JOIN_TOKEN_PREFIX}`;
    throw new AppError("config_error", { field: "credentials.token", rule });
  }
  return {
    id: content.id,
    secret: content.secret,
    clusterId: content.cluster_id,
    peers: content.peers.map(({ peer, mesh_addrs }) => ({ peer, meshAddrs: mesh_addrs })),
  };
}

function parsePayload(text: string): unknown {
  if (!text.startsWith(JOIN_TOKEN_PREFIX) || text.length > TOKEN_CHARS_MAX) return null;
  return tryParseJson(Buffer.from(text.slice(JOIN_TOKEN_PREFIX.length), "base64url").toString("utf8"));
}
