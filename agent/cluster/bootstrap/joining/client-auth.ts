import {
  CHAIN_CHARS_MAX,
  JoinChallenge,
  PasswordChallenge,
  type JoinAuthMethod,
} from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import { decodeToken, type TokenContent } from "#agent/cluster/bootstrap/protocol/join-token-encoding.ts";
import type { JoinProofs, Scram, ScramBinding } from "#agent/ports/credentials.ts";
import type { JoinCredentials } from "#shared/cluster/bootstrap/request-types.ts";
import { isGiven } from "#shared/cluster/bootstrap/validate-credential-format.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

interface Proof {
  readonly proof: string;
  readonly confirmedBy: (serverSignature: string | undefined) => boolean;
}

/** Client-side state of one authentication exchange. */
interface Handshake {
  readonly means: JoinAuthMethod;
  readonly nonce: string;
  readonly challenge: typeof JoinChallenge | typeof PasswordChallenge;
  /** Computes the proof for a join challenge. Rejects with `access_denied` for another cluster's credentials. */
  prove(challenge: JoinChallenge | PasswordChallenge, binding: ScramBinding): Promise<Proof>;
}

/** Proves the right to join, by a token, a certificate or a password. */
export interface JoinProver {
  /** The decoded join token, or null for other credentials. With a token, only its listed peers may be contacted. */
  readonly token: TokenContent | null;
  /** Starts an authentication exchange. Call once per connection. */
  begin(): Handshake;
}

/** Creates the prover that authenticates a joining host. Throws `config_error` for unusable credentials. */
export function createJoinProver(
  { scram, proofs }: { readonly scram: Scram; readonly proofs: JoinProofs },
  credentials: JoinCredentials,
): JoinProver {
  const { token, clientCert, clientKey = "", trustedCa } = credentials;
  if (isGiven(trustedCa)) proofs.certificates.requireAuthorities(trustedCa);
  if (isGiven(token)) return byToken(proofs, decodeToken(token));
  if (isGiven(clientCert)) return byCertificate(proofs, clientCert, clientKey);
  return { token: null, begin: () => byPassword(scram, credentials) };
}

export function mayContact({ token }: JoinProver, peer: MemberId): boolean {
  return token === null || token.peers.some((one) => one.peer === peer);
}

function byPassword(scram: Scram, credentials: JoinCredentials): Handshake {
  const client = scram.client(credentials);
  return {
    means: { by: "password", username: client.first.username },
    nonce: client.first.nonce,
    challenge: PasswordChallenge,
    prove: async (challenge, binding) => {
      if (!("salt" in challenge)) throw new AppError("access_denied", {});
      const { proof, confirmedBy } = await client.prove(challenge, binding);
      return { proof, confirmedBy: (signature) => signature !== undefined && confirmedBy(signature) };
    },
  };
}

function byToken(proofs: JoinProofs, token: TokenContent): JoinProver {
  const begin = (): Handshake => ({
    means: { by: "token", id: token.id },
    nonce: proofs.nonce(),
    challenge: JoinChallenge,
    prove: async (challenge, binding) => {
      if (challenge.cluster_id !== token.clusterId) {
        const text = "the join token was not issued by the remote agent's cluster";
        throw new AppError("access_denied", {}, text);
      }
      const { proof, confirmedBy } = proofs.tokens.prove(token.secret, binding);
      return { proof, confirmedBy: (signature) => signature !== undefined && confirmedBy(signature) };
    },
  });
  return { token, begin };
}

function byCertificate(proofs: JoinProofs, certificate: string, key: string): JoinProver {
  const holder = proofs.certificates.holder({ certificate, key });
  if (holder.chain.length > CHAIN_CHARS_MAX) {
    const rule = `must have at most ${CHAIN_CHARS_MAX} characters`;
    throw new AppError("config_error", { field: "credentials.client_cert", rule });
  }
  const begin = (): Handshake => ({
    means: { by: "certificate", chain: holder.chain },
    nonce: proofs.nonce(),
    challenge: JoinChallenge,
    prove: async (_challenge, binding) => ({
      proof: holder.sign(binding),
      // In a certificate join, only the API's TLS certificate authenticates the cluster; see `resolvePeer`.
      confirmedBy: () => true,
    }),
  });
  return { token: null, begin };
}
