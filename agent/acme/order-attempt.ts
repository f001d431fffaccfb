import { parseServerCertificate } from "#agent/lib/server-certificate.ts";
import type { AcmeClient, AcmeFailure, AcmeLogin, PlacedOrder } from "#agent/ports/acme.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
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

export interface AttemptDeps {
  readonly registry: Pick<Registry, "submit">;
  readonly secrets: Pick<Secrets, "encrypt" | "open">;
  readonly client: AcmeClient;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
}

interface Subject {
  readonly account: AcmeAccount;
  readonly email: string | null;
  readonly record: SiteCertificate;
  readonly signal: AbortSignal;
}

/** One attempt to get a name's certificate. It resumes the recorded order, or places one and records it first. */
export class OrderAttempt {
  readonly #deps: AttemptDeps;
  readonly #subject: Subject;

  constructor(deps: AttemptDeps, subject: Subject) {
    this.#deps = deps;
    this.#subject = subject;
  }

  /** Records the certificate or the failure. Rejects if it can record neither. */
  async run(): Promise<void> {
    const { account, email, signal } = this.#subject;
    const accountKey = this.#decrypt(account.ciphertext, ACCOUNT_CONTEXT);
    const login = { directory: account.directory, email, accountKey };
    const order = this.#recordedOrder() ?? (await this.#placeOrder(login));
    if ("reason" in order) return this.#fail(order);
    const result = await this.#deps.client.completeOrder(login, order, signal);
    return "reason" in result ? this.#fail(result) : this.#store(`${result.chain}\n${order.key}`);
  }

  #recordedOrder(): PlacedOrder | null {
    const { name, order } = this.#subject.record;
    if (order === undefined) return null;
    return { name, url: order.url, key: this.#decrypt(order.ciphertext, certificateContext(name, "order")) };
  }

  async #placeOrder(login: AcmeLogin): Promise<PlacedOrder | AcmeFailure> {
    const { name } = this.#subject.record;
    const key = generateKey();
    const ciphertext = await encryptPem(this.#deps, key, certificateContext(name, "order"));
    const placed = await this.#deps.client.placeOrder(login, name, this.#subject.signal);
    if ("reason" in placed) return placed;
    await this.#submit({ type: "acme.ordered", ...this.#id(), url: placed.url, ciphertext });
    return { name, url: placed.url, key };
  }

  async #store(pem: string): Promise<void> {
    const { name } = this.#subject.record;
    const parsed = parseServerCertificate(pem, name);
    const refuse = (why: string) => this.#fail(failureOf(`the CA's certificate is unusable: ${why}`, true));
    if (typeof parsed === "string") return refuse(parsed);
    const expiresAt = epochMs(parsed.expiresAt.getTime());
    if (expiresAt <= this.#deps.clock.now()) return refuse("by the leader's clock, it has expired");
    const ciphertext = await encryptPem(this.#deps, parsed.pem, certificateContext(name, "issued"));
    await this.#submit({ type: "acme.issued", ...this.#id(), ciphertext, expires_at: expiresAt });
    this.#deps.log.info({ site: name, expires: parsed.expiresAt.toISOString() }, "obtained a certificate");
  }

  async #fail({ reason, retryAfter, hasOrderEnded }: AcmeFailure): Promise<void> {
    const failure = { reason, retry_after: retryAfter, has_order_ended: hasOrderEnded };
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

  #decrypt(ciphertext: string, context: string): string {
    const value = this.#deps.secrets.open(ciphertext, context);
    if (value === null) throw new Error(`this host cannot decrypt the ${context} yet`);
    return Buffer.from(value, "base64").toString();
  }
}

/** Submits a command, and rejects if the registry refuses it. */
export async function commit(
  { registry }: Pick<AttemptDeps, "registry">,
  command: Command,
  signal?: AbortSignal,
): Promise<void> {
  const { result } = await registry.submit(command, { by: "agent", ...(signal && { signal }) });
  if (!result.ok) throw AppError.of(result.refusal);
}

export function encryptPem({ secrets }: Pick<AttemptDeps, "secrets">, pem: string, context: string) {
  return secrets.encrypt(Buffer.from(pem).toString("base64"), context);
}
