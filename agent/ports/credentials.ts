import type { Authority } from "#shared/registry/records/cluster.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { PasswordVerifier } from "#shared/registry/records/user.ts";
import type { TokenKeys } from "#shared/registry/records/token.ts";

/** A user's name and password as a caller gave them. Never logged, never stored. */
export interface Credentials {
  readonly username: string;
  readonly password: string;
}

/** Somebody whom a file on this host names. */
export interface FileUser {
  readonly name: string;
  /** `write`: anything; `ask`: look, and ask questions that cost more; `look`: the rest. */
  readonly may: "write" | "ask" | "look";
}

/** Users that an operator keeps in a file on this host, beside those of the registry. What the file says now counts. */
export interface FileUsers {
  /** Who has this name and password; null: nobody. */
  find(credentials: Credentials): Promise<FileUser | null>;
}

/**
 * Password work. Hashes run one at a time: the thread pool is shared with the log (docs/DECISIONS.md). Both reject with overloaded when too many wait;
 * `caller` names whose share of the places is taken (see Shares), the agent's own when nobody is named.
 */
export interface Passwords {
  /** Makes a verifier with a fresh salt. */
  derive(password: string, caller?: string): Promise<PasswordVerifier>;
  /** Constant-time. `null` stands for an unknown user and takes as long. */
  verify(password: string, verifier: PasswordVerifier | null, caller?: string): Promise<boolean>;
}

/** How the client opens: who it says it is, and its nonce (base64). */
export interface ScramFirst {
  readonly username: string;
  readonly nonce: string;
}

/** What the server answers: its own nonce and how to make the key of the password. Binary values in base64. */
export interface ScramChallenge {
  readonly nonce: string;
  readonly salt: string;
  readonly n: number;
  readonly r: number;
  readonly p: number;
}

/**
 * Texts that both sides know for themselves and that the proof must cover beside the exchange itself: the two proven peer
 * ids, the cluster id, and all they have said. It takes the place of channel binding: a proof relayed to another
 * agent, or made for another cluster, does not verify.
 */
export type ScramBinding = readonly string[];

/** The side that knows the password. */
export interface ScramClient {
  readonly first: ScramFirst;
  /** Rejects with access_denied when the challenge is too weak or too costly, with overloaded when too many hashes wait. */
  prove(challenge: ScramChallenge, binding: ScramBinding): Promise<ScramProof>;
}

export interface ScramProof {
  /** For the server; base64. */
  readonly proof: string;
  /** Whether the server proved that it knows the verifier. Nothing it says may be trusted before. */
  readonly confirmedBy: (serverSignature: string) => boolean;
}

/** The side that knows the verifier. */
export interface ScramServer {
  readonly challenge: ScramChallenge;
  /** The server's signature (base64) when the proof is right, else null. Constant-time; costs no hash. */
  check(proof: string, binding: ScramBinding): string | null;
}

/** Mutual proof of a password without sending it: SCRAM-SHA-256 (RFC 5802, RFC 7677) with scrypt as its Hi(). */
export interface Scram {
  client(credentials: Credentials): ScramClient;
  /**
   * `user` null: nobody of that name; the conversation looks the same to the end and fails. `reference` is a real verifier, the
   * same on all agents of a cluster: it gives an unknown user's cost parameters and the secret for a lasting salt.
   */
  server(first: ScramFirst, user: PasswordVerifier | null, reference: PasswordVerifier): ScramServer;
}

/** Somebody whose wrong guesses are counted, and how many are allowed before each one has to wait. */
export interface Guesser {
  readonly name: string;
  readonly free: number;
}

/** Makes guessing at secrets slow, and keeps nobody out who knows them. */
export interface GuessLimit {
  /** Whether this one has guessed wrong so often that it has to wait. */
  slows(guesser: Guesser): boolean;
  /**
   * Checks a secret when it is its turn; answers with what `check` does. `by`: all under whose names a wrong one counts, the one who asks
   * first. Rejects when too many wait before it: with too_many_attempts where there were too many wrong ones, else with overloaded.
   */
  judge<T>(
    by: readonly [Guesser, ...Guesser[]],
    check: () => Promise<T>,
    isWrong: (found: T) => boolean,
  ): Promise<T>;
}

/** A fresh join token, and what the cluster keeps of it. */
export interface DrawnToken {
  /** Names it in lists; no secret. */
  readonly id: string;
  /** 256 random bits, base64url. */
  readonly secret: string;
  readonly keys: TokenKeys;
}

/**
 * Mutual proof of a join token's secret: SCRAM's keys and exchange (RFC 5802, section 3) without its slow hash, which only weak
 * secrets need. What is signed is the binding alone; it holds both sides' nonces.
 */
export interface TokenSecrets {
  draw(): DrawnToken;
  /** Whether it is the secret of these keys, for who has both. Constant-time. */
  fits(secret: string, keys: TokenKeys): boolean;
  /** The side that has the secret. */
  prove(secret: string, binding: ScramBinding): ScramProof;
  /**
   * The side that has the keys: its signature (base64) when the proof is right, else null. Constant-time. `null` stands for a
   * token that is not known; it takes as long.
   */
  check(keys: TokenKeys | null, proof: string, binding: ScramBinding): string | null;
}

/** A certificate and its key, ready to be shown. */
export interface CertificateHolder {
  /** The certificate and those of its issuers that came with it, in PEM and with nothing else in it. */
  readonly chain: string;
  /** Signs with the key; base64. */
  readonly sign: (binding: ScramBinding) => string;
}

/** Proof by X.509 certificates (RFC 5280) with RSA, EC or Ed25519 keys. */
export interface Certificates {
  /** Throws config_error naming credentials.client_cert or credentials.client_key when they cannot be read or do not fit. */
  holder(pem: { readonly certificate: string; readonly key: string }): CertificateHolder;
  /** Throws config_error naming credentials.trusted_ca when there is no certificate in it. */
  demandAuthorities(pem: string): void;
  /**
   * The common name of whoever signed the binding with the key of this chain's first certificate. Rejects with access_denied and the
   * reason when the signature is wrong, or when a TLS server that trusts `trustedCa` would refuse a client with this chain.
   */
  holderOf(shown: {
    readonly chain: string;
    readonly signature: string;
    readonly binding: ScramBinding;
    readonly trustedCa: string;
  }): Promise<string>;
}

/** The ways to prove that one may join, beside a password. */
export interface JoinProofs {
  /** 192 random bits, base64: what makes one conversation unlike any other. */
  nonce(): string;
  readonly tokens: TokenSecrets;
  readonly certificates: Certificates;
}

/** The certificate that the REST API shows. */
export interface ServedCertificate {
  /** When it expires; null while none is served. */
  readonly notAfter: EpochMs | null;
}

/** Certificate authorities for the cluster. */
export interface Authorities {
  /** As the registry keeps it. Null: a new one. Rejects with bad_request for one that cannot be used. */
  sealed(given: { readonly certificate: string; readonly key: string } | null): Promise<Authority>;
}
