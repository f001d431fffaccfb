import { parseServerCertificate } from "#agent/lib/server-certificate.ts";
import type { AcmeClient, AcmeFailure, AcmeLogin, PlacedOrder } from "#agent/ports/acme.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { readableCertificateOf } from "#shared/acme/order-schedule.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import {
  ACCOUNT_CONTEXT,
  certificateContext,
  type AcmeAccount,
  type SiteCertificate,
} from "#shared/registry/records/site-certificate.ts";
import { failureOf } from "./ca-problems.ts";
import { generateKey } from "./keys.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

export interface AttemptDeps {
  readonly registry: Pick<Registry, "submit">;
  readonly secrets: Pick<Secrets, "encrypt" | "open">;
  readonly client: AcmeClient;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
  /** Whether no member has the key of a ciphertext. */
  readonly isLost: (ciphertext: string) => boolean;
}

interface Subject {
  readonly account: AcmeAccount;
  readonly email: string | null;
  readonly record: SiteCertificate;
  readonly signal: AbortSignal;
}

/** One attempt to get a name's certificate. It resumes the recorded order, or places one and records it first. For a name without a site, it only revokes. */
export class OrderAttempt {
  readonly #deps: AttemptDeps;
  readonly #subject: Subject;

  constructor(deps: AttemptDeps, subject: Subject) {
    this.#deps = deps;
    this.#subject = subject;
  }

  /** Records the certificate or the failure. Rejects if it can record neither. */
  async run(): Promise<void> {
    const { account, email, record, signal } = this.#subject;
    if (!record.isUsed) return this.#revokeThen(() => ({ type: "acme.revoked", ...this.#id() }));
    const accountKey = decryptPem(this.#deps, account.ciphertext, ACCOUNT_CONTEXT);
    const login = { directory: account.directory, email, accountKey };
    const order = this.#recordedOrder() ?? (await this.#placeOrder(login));
    if ("reason" in order) return this.#fail(order);
    const result = await this.#deps.client.completeOrder(login, order, signal);
    return "reason" in result ? this.#fail(result) : this.#store(`${result.chain}\n${order.key}`);
  }

  #recordedOrder(): PlacedOrder | null {
    const { name, order } = this.#subject.record;
    if (order === undefined) return null;
    return {
      name,
      url: order.url,
      key: decryptPem(this.#deps, order.ciphertext, certificateContext(name, "order")),
    };
  }

  async #placeOrder(login: AcmeLogin): Promise<PlacedOrder | AcmeFailure> {
    const { name } = this.#subject.record;
    const key = generateKey();
    const ciphertext = await encryptPem(this.#deps, key, certificateContext(name, "order"));
    const placed = await this.#deps.client.placeOrder(
      login,
      { name, replaces: this.#replacedChain() },
      this.#subject.signal,
    );
    if ("reason" in placed) return placed;
    await this.#submit({ type: "acme.ordered", ...this.#id(), url: placed.url, ciphertext });
    return { name, url: placed.url, key };
  }

  #replacedChain(): string | null {
    const { record, account } = this.#subject;
    const issued = readableCertificateOf(record);
    if (issued?.directory !== account.directory) return null;
    return chainIn(decryptPem(this.#deps, issued.ciphertext, certificateContext(record.name, "issued")));
  }

  async #store(pem: string): Promise<void> {
    const { name } = this.#subject.record;
    const parsed = parseServerCertificate(pem, name);
    const refuse = (why: string) => this.#fail(failureOf(`the CA's certificate is unusable: ${why}`, true));
    if (typeof parsed === "string") return refuse(parsed);
    const expiresAt = epochMs(parsed.expiresAt.getTime());
    if (expiresAt <= this.#deps.clock.now()) return refuse("by the leader's clock, it has expired");
    const ciphertext = await encryptPem(this.#deps, parsed.pem, certificateContext(name, "issued"));
    this.#deps.log.info({ site: name, expires: parsed.expiresAt.toISOString() }, "obtained a certificate");
    await this.#revokeThen((reason) => ({
      type: "acme.issued",
      ...this.#id(),
      ciphertext,
      expires_at: expiresAt,
      ...(reason !== undefined && { revocation_failure: reason }),
    }));
  }

  /**
   * Revokes the stored certificate if that is requested, and submits the command that discards it. A revocation needs
   * the certificate's key, so the attempt fails instead while a later one may succeed.
   */
  async #revokeThen(discard: (failure?: string) => Command): Promise<void> {
    const { record, account } = this.#subject;
    const failure = await this.#revoke();
    if (failure === null) return this.#submit(discard());
    // A CA that the cluster has left may be gone for good.
    if (!failure.isFinal && record.issued?.directory === account.directory) {
      const { reason } = failureOf(`cannot revoke the former certificate: ${failure.reason}`);
      return this.#fail({ ...failure, reason });
    }
    this.#deps.log.warn({ site: record.name, reason: failure.reason }, "cannot revoke a certificate");
    return this.#submit(discard(failure.reason));
  }

  async #revoke(): Promise<AcmeFailure | null> {
    const { record, signal } = this.#subject;
    const { name, issued } = record;
    if (issued?.replacement?.revokes !== true || issued.expiresAt <= this.#deps.clock.now()) return null;
    if (this.#deps.isLost(issued.ciphertext)) return failureOf("its key is lost", true);
    const pem = decryptPem(this.#deps, issued.ciphertext, certificateContext(name, "issued"));
    const failure = await this.#deps.client.revoke(issued.directory, pem, signal);
    if (failure === null) this.#deps.log.info({ site: name }, "revoked a certificate");
    return failure;
  }

  async #fail({ reason, retryAfter, isFinal }: AcmeFailure): Promise<void> {
    const failure = { reason, retry_after: retryAfter, has_order_ended: isFinal };
    await this.#submit({ type: "acme.failed", ...this.#id(), ...failure });
    this.#deps.log.warn({ site: this.#subject.record.name, reason }, "cannot obtain a certificate");
  }

  #id() {
    const { record, account } = this.#subject;
    return {
      name: record.name,
      attempt: record.attempt,
      thumbprint: account.thumbprint,
      at: this.#deps.clock.now(),
    };
  }

  /** A refusal ends the attempt, so that an order which is not recorded is never finalized. */
  #submit(command: Command): Promise<void> {
    return commit(this.#deps, command, this.#subject.signal);
  }
}

/** Submits a command, and rejects if the registry refuses it. */
export async function commit(
  { registry }: Pick<AttemptDeps, "registry">,
  command: Command,
  signal?: AbortSignal,
): Promise<void> {
  await submitOrThrow(registry, command, { ...(signal && { signal }) });
}

export function encryptPem({ secrets }: Pick<AttemptDeps, "secrets">, pem: string, context: string) {
  return secrets.encrypt(Buffer.from(pem).toString("base64"), context);
}

export function decryptPem(
  { secrets }: Pick<AttemptDeps, "secrets">,
  ciphertext: string,
  context: string,
): string {
  const value = secrets.open(ciphertext, context);
  if (value === null) throw new Error(`this host cannot decrypt the ${context} yet`);
  return Buffer.from(value, "base64").toString();
}

/** Returns a stored certificate's chain without the key, which follows it. */
export function chainIn(pem: string): string {
  return pem.slice(0, pem.indexOf("-----BEGIN PRIVATE KEY-----"));
}
