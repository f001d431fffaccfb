import type { Authority } from "#shared/registry/records/cluster.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { PasswordVerifier } from "#shared/registry/records/user.ts";
import type { TokenKeys } from "#shared/registry/records/join-token.ts";

/** A user's name and password as a caller gave them. Never logged, never stored. */
export interface Credentials {
  readonly username: string;
  readonly password: string;
}

/** A user defined in a file on this host. */
export interface FileUser {
  readonly name: string;
  /** The user's API access. `write`: full. `ask`: reads, including expensive queries. `look`: other reads only. */
  readonly may: "write" | "ask" | "look";
}

/** Users from an operator-managed file, in addition to the registry's. Edits take effect immediately. */
export interface FileUsers {
  /** False while no file is configured. */
  readonly isEnabled?: boolean;
  find(credentials: Credentials): Promise<FileUser | null>;
}

/**
 * Password hashing. Hashes run one at a time, because the log shares the thread pool (docs/internals/DECISIONS.md). Both methods
 * reject with `overloaded` if the queue is full. `caller` selects whose share of the queue is used (see `FairShareLimiter`) and
 * defaults to the agent's.
 */
export interface Passwords {
  /** Hashes a password into a verifier with a fresh salt. */
  derive(password: string, caller?: string): Promise<PasswordVerifier>;
  /** Verifies a password in constant time. A null verifier means an unknown user and takes equally long. */
  verify(password: string, verifier: PasswordVerifier | null, caller?: string): Promise<boolean>;
}

/** The SCRAM client's first message: its user name and base64 nonce. */
export interface ScramFirst {
  readonly username: string;
  readonly nonce: string;
}

/** The SCRAM server's response: its nonce and the key derivation parameters. Binary values are base64. */
export interface ScramChallenge {
  readonly nonce: string;
  readonly salt: string;
  readonly n: number;
  readonly r: number;
  readonly p: number;
}

/**
 * Values that both sides know independently and that the proof must cover: both authenticated peer ids, the cluster id
 * and the transcript. Replaces channel binding: a proof relayed to another agent or made for another cluster does not
 * verify.
 */
export type ScramBinding = readonly string[];

/** The SCRAM party that has the password. */
export interface ScramClient {
  readonly first: ScramFirst;
  /** Makes a SCRAM proof. Rejects with access_denied (weak or costly challenge) or overloaded (hash queue full). */
  prove(challenge: ScramChallenge, binding: ScramBinding): Promise<ScramProof>;
}

export interface ScramProof {
  /** The SCRAM client's base64 proof to send to the server. */
  readonly proof: string;
  /** Checks the SCRAM server's proof that it has the verifier. Trust nothing from the server until this passes. */
  readonly confirmedBy: (serverSignature: string) => boolean;
}

/** The SCRAM party that has the verifier. */
export interface ScramServer {
  readonly challenge: ScramChallenge;
  /** Returns the base64 server signature for a valid SCRAM proof, else null. Constant-time, with no slow hash. */
  check(proof: string, binding: ScramBinding): string | null;
}

/** Mutual proof of a password without sending it: SCRAM-SHA-256 (RFC 5802, RFC 7677) with scrypt as its Hi(). */
export interface Scram {
  client(credentials: Credentials): ScramClient;
  /**
   * Starts the SCRAM server side. For an unknown user (null) the exchange looks normal but fails at the end.
   * `reference` is a real verifier, identical on all agents, that supplies an unknown user's cost parameters and the
   * secret for a stable salt.
   */
  server(first: ScramFirst, user: PasswordVerifier | null, reference: PasswordVerifier): ScramServer;
}

/** A source of login attempts. `free` failures are allowed before its attempts are delayed. */
export interface AttemptSource {
  readonly name: string;
  readonly free: number;
}

/** Slows down brute-force attacks without locking out callers who have the right secret. */
export interface LoginThrottle {
  /** Returns whether a source of login attempts has failed often enough to be delayed. */
  isThrottled(source: AttemptSource): boolean;
  /**
   * Queues a login check and returns its result. A failure counts against every source in `by`, which lists the caller
   * first. If the queue is full, rejects with `too_many_attempts` after too many failures, otherwise with `overloaded`.
   */
  attempt<T>(
    by: readonly [AttemptSource, ...AttemptSource[]],
    check: () => Promise<T>,
    isWrong: (found: T) => boolean,
  ): Promise<T>;
}

/** A new join token, and the derived keys that the cluster stores. */
export interface GeneratedToken {
  /** Public identifier of the token, shown in lists. */
  readonly id: string;
  /** The token's secret: 256 random bits, base64url. */
  readonly secret: string;
  readonly keys: TokenKeys;
}

/**
 * Mutual proof of a join token's secret: SCRAM's keys and exchange (RFC 5802, section 3) without its slow hash, which only weak
 * secrets need. What is signed is the binding alone; it holds both sides' nonces.
 */
export interface TokenSecrets {
  generate(): GeneratedToken;
  /** Checks in constant time whether a token's secret matches its stored keys. */
  matches(secret: string, keys: TokenKeys): boolean;
  /** Client side: proves possession of a join token's secret. */
  prove(secret: string, binding: ScramBinding): ScramProof;
  /**
   * Server side: returns the base64 signature if the proof of a join token is valid, else null. Constant-time, also for
   * an unknown token (null `keys`).
   */
  check(keys: TokenKeys | null, proof: string, binding: ScramBinding): string | null;
}

/** A certificate and its private key, ready for authentication. */
export interface CertificateHolder {
  /** PEM containing only the certificate and the issuer certificates supplied with it. */
  readonly chain: string;
  /** Returns a base64 signature made with the certificate's private key. */
  readonly sign: (binding: ScramBinding) => string;
}

/** Authenticates joining hosts by X.509 certificates (RFC 5280) with RSA, EC or Ed25519 keys. */
export interface Certificates {
  /** Loads `credentials.client_cert` and `client_key`. Throws `config_error` if unreadable or mismatched. */
  holder(pem: { readonly certificate: string; readonly key: string }): CertificateHolder;
  /** Throws `config_error` for `credentials.trusted_ca` if the PEM holds no certificate. */
  requireAuthorities(pem: string): void;
  /**
   * Verifies the signature over the binding and returns the leaf certificate's common name. Rejects with
   * `access_denied` and a reason if the signature is invalid or a TLS server trusting `trustedCa` would refuse the
   * chain.
   */
  holderOf(presented: {
    readonly chain: string;
    readonly signature: string;
    readonly binding: ScramBinding;
    readonly trustedCa: string;
  }): Promise<string>;
}

/** Ways to authenticate a join other than by password. */
export interface JoinProofs {
  /** Returns 192 random bits in base64, to make each join exchange unique. */
  nonce(): string;
  readonly tokens: TokenSecrets;
  readonly certificates: Certificates;
}

/** The certificate that the REST API serves. */
export interface ServedCertificate {
  /** Expiry time of the API certificate, or null while none is served. */
  readonly notAfter: EpochMs | null;
}

export interface Authorities {
  /**
   * Returns the CA in the encrypted form that the registry stores, generating one if `given` is null. Rejects with
   * `bad_request` if it is unusable.
   */
  createEncrypted(given: { readonly certificate: string; readonly key: string } | null): Promise<Authority>;
  /** Resolves if this host could issue certificates with a stored CA now. Otherwise rejects with the reason. */
  requireUsable(stored: Authority): Promise<void>;
}
