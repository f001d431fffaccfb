import { createPrivateKey } from "node:crypto";
import { createSecureContext } from "node:tls";

import type { CertificateRenewer } from "./certificate-renewer.ts";
import { generateInChildProcess, type TlsIdentity } from "./load-or-create-certificate.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { certificatesIn } from "#agent/lib/pem-certificates.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Authorities } from "#agent/ports/credentials.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { isoSeconds } from "#shared/lib/time.ts";
import { authorityValidityFrom } from "#shared/model/api-certificate.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { FORMER_AUTHORITY_MS } from "#shared/registry/queries/trusted-authorities.ts";
import type { Authority } from "#shared/registry/records/cluster.ts";

const ENCRYPTION_CONTEXT = "authority";
/** How long followers wait for the leader to create the CA. It may never, if its API does not use TLS. */
const FOLLOWER_DELAY_MS = 5000;
const RETRY_MS = 2000;
/** Extended key usages that clients accept for server certificates (RFC 5280, section 4.2.1.12). */
const SERVER_KEY_USAGES = new Set(["1.3.6.1.5.5.7.3.1", "2.5.29.37.0"]);

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit" | "watch" | "status">;
  readonly secrets: Secrets;
  readonly renewer: Pick<CertificateRenewer, "useIssuer" | "namesUnder">;
  readonly clock: Clock;
  readonly log: Log;
}

/**
 * The cluster's certificate authority. Its key is in the registry, encrypted like database logins, so each agent can
 * issue its own certificate even without quorum.
 */
export class ClusterCa implements Authorities, AsyncDisposable {
  readonly #deps: Deps;
  readonly #stack = new DisposableStack();
  readonly #loop: Loop;
  /** Identifies the CA last passed to the certificate renewer. */
  #appliedIssuer = "";
  #createAfterMs: number | null = null;
  #isUnreadable = false;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#loop = new Loop(deps, () => this.#reconcile(), {
      retryMs: RETRY_MS,
      onError: (err) => deps.log.warn({ err }, "failed to reconcile the cluster CA"),
    });
  }

  /** Starts reconciling the CA. Call only if the API uses TLS. */
  start(): void {
    const { registry, secrets } = this.#deps;
    this.#stack.use(registry.watch(["cluster", "loginKeys"], () => this.#loop.wake()));
    this.#stack.use(secrets.onKey(() => this.#loop.wake()));
    this.#loop.start();
  }

  async createEncrypted(given: TlsIdentity | null): Promise<Authority> {
    const { secrets, clock } = this.#deps;
    const { certificate, key } = given === null ? await this.#generate() : validateCa(given, clock.now());
    await this.#requirePermittedName(certificate);
    return { certificate, key: await secrets.encrypt(key, ENCRYPTION_CONTEXT) };
  }

  async requireUsable(stored: Authority): Promise<void> {
    const issuer = issuerOf(stored, this.#deps.secrets);
    if (issuer === null) {
      const reason =
        "this host cannot decrypt its key; restore `login-keys`, or run `muster ca cancel` and renew again";
      throw new AppError("change_refused", { what: "use the next CA", reason });
    }
    await this.#requirePermittedName(validateCa(issuer, this.#deps.clock.now()).certificate);
  }

  /** Whether the cluster has a CA whose key this host cannot decrypt. */
  get isUnreadable(): boolean {
    return this.#isUnreadable;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stack.dispose();
    await this.#loop[Symbol.asyncDispose]();
  }

  get #authority(): Authority | undefined {
    return this.#deps.registry.state.cluster?.authority;
  }

  async #requirePermittedName(certificate: string): Promise<void> {
    const { isUsable, forbidden } = await this.#deps.renewer.namesUnder(certificate);
    if (isUsable) return;
    const rule = `has name constraints that permit no certificate for this host (requested names: OU=muster agent; ${forbidden.join(", ")}); add a permitted name to api_advertise, or use another CA`;
    throw new AppError("bad_request", { field: "certificate", rule });
  }

  /** Resolves with a delay if it must run again although nothing changes. */
  async #reconcile(): Promise<number | void> {
    const { registry, secrets, renewer, clock } = this.#deps;
    const authority = this.#authority;
    const issuer = issuerOf(authority, secrets);
    this.#isUnreadable = authority !== undefined && issuer === null;
    const issuerId = issuer === null ? "" : `${issuer.certificate} ${issuer.forAll}`;
    if (issuerId !== this.#appliedIssuer) await renewer.useIssuer(issuer);
    this.#appliedIssuer = issuerId;
    if (!secrets.canEncrypt()) return;
    const former = registry.state.cluster?.formerAuthority;
    const retireInMs = former && former.replacedAt + FORMER_AUTHORITY_MS - clock.now();
    const build = this.#dueCommand(issuer, (retireInMs ?? Infinity) <= 0);
    if (build === null) {
      this.#createAfterMs = null;
      return retireInMs && Math.min(retireInMs, FORMER_AUTHORITY_MS);
    }
    if (!this.#isOwnTurn()) return FOLLOWER_DELAY_MS;
    const command = await build();
    // A rejection means that another agent was first.
    if (!this.#stack.disposed) await registry.submit(command, { by: "agent" });
  }

  /** Returns what builds the next due command: to create the CA, re-encrypt a key, or retire the former CA. */
  #dueCommand(issuer: Authority | null, isFormerDue: boolean): (() => Promise<Command> | Command) | null {
    const { registry, secrets } = this.#deps;
    const { authority, nextAuthority: next, formerAuthority: former } = registry.state.cluster ?? {};
    const encrypt = ({ key }: TlsIdentity) => secrets.encrypt(key, ENCRYPTION_CONTEXT);
    if (authority === undefined || (issuer !== null && !secrets.isCurrent(authority.key)))
      return async () => {
        const identity = issuer ?? (await this.#generate());
        return {
          type: "authority.set",
          ...identity,
          key: await encrypt(identity),
          instead_of: authority?.key ?? null,
        };
      };
    const successor = issuerOf(next, secrets);
    if (next !== undefined && successor !== null && !secrets.isCurrent(next.key))
      return async () => ({
        type: "authority.prepare",
        certificate: next.certificate,
        key: await encrypt(successor),
        instead_of: next.key,
      });
    return former !== undefined && isFormerDue
      ? () => ({ type: "authority.retire", replaced_at: former.replacedAt })
      : null;
  }

  #isOwnTurn(): boolean {
    const { registry, clock } = this.#deps;
    const { role, quorum } = registry.status();
    this.#createAfterMs ??= clock.monotonicMs() + FOLLOWER_DELAY_MS;
    return role === "leader" || (quorum && clock.monotonicMs() >= this.#createAfterMs);
  }

  #generate(): Promise<TlsIdentity> {
    const { registry, clock } = this.#deps;
    const { notBefore, notAfter } = authorityValidityFrom(clock.now());
    const name = registry.state.cluster?.name ?? "";
    // Some clients choose among the CAs of one file by name alone. The time comes first, since a long name is cut.
    const commonName = this.#authority === undefined ? name : `${isoSeconds(clock.now())} ${name}`;
    const names = { commonName, dnsNames: [], addresses: [] };
    return generateInChildProcess({
      ...names,
      notBefore: new Date(notBefore),
      notAfter: new Date(notAfter),
      key: null,
      as: "authority",
    });
  }
}

/** Returns the CA with its plaintext key, or null if there is none or this host cannot decrypt it. */
export function issuerOf(authority: Authority | undefined, secrets: Pick<Secrets, "open">): Authority | null {
  const key = authority === undefined ? null : secrets.open(authority.key, ENCRYPTION_CONTEXT);
  return authority === undefined || key === null ? null : { ...authority, key };
}

/** Validates a user-supplied CA and puts the key's certificate first in the chain. Throws `bad_request`. */
function validateCa(given: TlsIdentity, now: number): TlsIdentity {
  const invalid = (field: string, rule: string) => new AppError("bad_request", { field, rule });
  const key = orNull(() => createPrivateKey(given.key));
  if (key === null) throw invalid("key", "must be a private key in PEM, without a pass phrase");
  const curve = key.asymmetricKeyDetails?.namedCurve;
  if (key.asymmetricKeyType !== "rsa" && curve !== "prime256v1" && curve !== "secp384r1")
    throw invalid("key", "must be RSA, or ECDSA with P-256 or P-384");
  const chain = certificatesIn(given.certificate);
  if (chain.length === 0) throw invalid("certificate", "must be one or more certificates in PEM");
  const own = chain.find((one) => one.checkPrivateKey(key));
  if (own === undefined) throw invalid("key", "does not match the certificate");
  if (!own.ca) throw invalid("certificate", "is not a CA certificate, so it cannot sign other certificates");
  if (own.validToDate.getTime() < now) throw invalid("certificate", "has expired");
  if (own.validFromDate.getTime() > now) throw invalid("certificate", "is not valid yet");
  const uses = own.keyUsage as readonly string[] | undefined;
  if (uses?.some((use) => SERVER_KEY_USAGES.has(use)) === false)
    throw invalid("certificate", "cannot sign server certificates: its extended key usage lacks serverAuth");
  const certificate = [own, ...chain.filter((one) => one !== own)].join("");
  const pem = key.export({ type: "pkcs8", format: "pem" }).toString();
  // Reject a CA chain that TLS refuses: every agent would save a certificate with it, and none could start.
  if (orNull(() => createSecureContext({ cert: certificate, key: pem })) === null)
    throw invalid("certificate", "is too weak for TLS: RSA keys in its chain need 2048 bits");
  return { certificate, key: pem };
}

function orNull<T>(read: () => T): T | null {
  try {
    return read();
  } catch {
    return null;
  }
}
