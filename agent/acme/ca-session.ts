import { createPrivateKey, X509Certificate } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import acme from "acme-client";

import type { AcmeFailure, AcmeLogin, NewOrder, PlacedOrder } from "#agent/ports/acme.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { isRecord, tryParseJson } from "#shared/lib/json.ts";
import { ACME_URL_CHARS_MAX } from "#shared/registry/limits.ts";
import { CaRefusal, describeProblem, failureOf, parseRetryAfter, problemTypeOf } from "./ca-problems.ts";
import { requestFromCa, type CaTrust } from "./ca-requests.ts";
import { renewalIdOf, renewalInfoUrlOf } from "./renewal-info.ts";

const UNFINISHED: ReadonlySet<string> = new Set(["pending", "ready", "processing"]);
const POLL_MS_MIN = 500;
const POLL_MS_MAX = 5000;
/** How long one attempt waits for an order. The next attempt resumes it. */
const ORDER_WAIT_MS_MAX = 60_000;
const CHAIN_CHARS_MAX = 32 * 1024;
/** RFC 5280, appendix A. */
const COMMON_NAME_CHARS_MAX = 64;
/** The reason for a revocation (RFC 5280, section 5.3.1). */
const KEY_COMPROMISE = 1;

/** The library's lower layer, which alone can sign a request with a key that has no account. */
interface ClientWithApi {
  readonly api: {
    apiResourceRequest(
      name: string,
      body: object,
      statuses: number[],
      signing: { includeJwsKid: false },
    ): Promise<unknown>;
  };
}

/** One conversation with a CA. The library's transport is global, so a process has only one. */
export class CaSession {
  readonly #login: AcmeLogin;
  readonly #trust: CaTrust;
  readonly #client: acme.Client;
  /** The time before which the CA's last response asked for no further request, or 0. */
  #retryAfter = 0;

  constructor(login: AcmeLogin, roots: CaTrust["roots"]) {
    this.#login = login;
    this.#trust = { directory: login.directory, roots };
    this.#client = new acme.Client({ directoryUrl: login.directory, accountKey: login.accountKey });
    // The library's own transport retries for as long as the CA asks, and its errors lack type and `Retry-After`.
    acme.axios.defaults.adapter = async (config) => ({ ...(await this.#send(config)), config });
  }

  /** Signs with the certificate's own key, which proves the compromise, and works after the account has changed. */
  static revoke({ directory, roots }: CaTrust, pem: string): Promise<AcmeFailure | null> {
    const accountKey = createPrivateKey(pem).export({ type: "pkcs8", format: "pem" }).toString();
    const { api } = new CaSession({ directory, email: null, accountKey }, roots)
      .#client as unknown as ClientWithApi;
    const body = { certificate: new X509Certificate(pem).raw.toString("base64url"), reason: KEY_COMPROMISE };
    return outcomeOf(
      api.apiResourceRequest("revokeCert", body, [200], { includeJwsKid: false }),
      "alreadyRevoked",
    );
  }

  /** The CA refuses every request of a deactivated account as unauthorized (RFC 8555, section 7.3.6). */
  deactivateAccount(): Promise<AcmeFailure | null> {
    const found = this.#client.createAccount({ onlyReturnExisting: true });
    return outcomeOf(
      found.then(() => this.#client.updateAccount({ status: "deactivated" })),
      "unauthorized",
    );
  }

  async placeOrder({ name, replaces: chain }: NewOrder): Promise<{ readonly url: string }> {
    await this.#logIn();
    const order = { identifiers: [{ type: "dns", value: name }] };
    const replaces =
      chain === null || (await renewalInfoUrlOf(this.#trust)) === null ? null : renewalIdOf(chain);
    const { url } = await this.#client
      .createOrder({ ...order, ...(replaces !== null && { replaces }) })
      .catch((error: unknown) => {
        // The CA refuses the replacement of another account's certificate, or of one that an earlier order has replaced.
        const isRefused = error instanceof CaRefusal && error.status !== 429 && error.retryAfter === 0;
        if (replaces === null || !isRefused) throw error;
        return this.#client.createOrder(order);
      });
    if (url.length > ACME_URL_CHARS_MAX) throw new Error("the URL of the CA's order is too long");
    return { url };
  }

  async completeOrder(placed: PlacedOrder): Promise<{ readonly chain: string } | AcmeFailure> {
    await this.#logIn();
    try {
      const order = await this.#untilEnded(placed);
      if (order.status !== "valid") return failureOf(await this.#whyInvalid(order), true);
      const chain: unknown = await this.#client.getCertificate(order);
      if (typeof chain === "string" && chain.length <= CHAIN_CHARS_MAX) return { chain };
      return failureOf(`the CA sent no PEM chain of at most ${CHAIN_CHARS_MAX} characters`, true);
    } catch (error) {
      return failureOf(error, error instanceof CaRefusal && error.isFinal);
    }
  }

  /** Registers the account, or finds it by its key and updates its contact. */
  async #logIn(): Promise<void> {
    const { email } = this.#login;
    const contact = email === null ? [] : [`mailto:${email}`];
    await this.#client.createAccount({ termsOfServiceAgreed: true, contact });
  }

  async #send({ method = "get", url = "", data }: { method?: string; url?: string; data?: unknown }) {
    const request = { method, url, ...(typeof data === "string" && { body: data }) };
    const { status, headers, text } = await requestFromCa(this.#trust, request);
    this.#retryAfter = parseRetryAfter(headers["retry-after"], Date.now());
    const json = tryParseJson(text);
    // The library repeats a request with a fresh nonce a few times.
    if (status >= 300 && problemTypeOf(json) !== "badNonce")
      throw new CaRefusal(status, json, this.#retryAfter);
    // The responses with a nonce or to a revocation are empty.
    if (text !== "" && !isRecord(json) && !text.includes("-----BEGIN CERTIFICATE-----"))
      throw new Error(`the response from ${url} is not ACME`);
    const { location = "", "replay-nonce": nonce = "" } = headers;
    return { status, statusText: "", headers: { location, "replay-nonce": nonce }, data: text };
  }

  /** Takes the step that each state of the order needs, once (RFC 8555, section 7.1.6). */
  async #untilEnded(placed: PlacedOrder): Promise<acme.Order> {
    const deadline = Date.now() + ORDER_WAIT_MS_MAX;
    let handled: { readonly status: string; readonly refusal: CaRefusal | null } = {
      status: "",
      refusal: null,
    };
    for (let polls = 0; ; polls += 1) {
      const order = await this.#client.getOrder({ url: placed.url } as acme.Order);
      const { status } = order;
      if (status === "valid" || status === "invalid") return order;
      if (!UNFINISHED.has(status)) throw new Error("the CA's response is no order");
      // A refused step is no failure if the order has moved on: a deposed leader took the step first.
      if (status !== handled.status) handled = { status, refusal: await this.#tryStep(order, placed) };
      else if (handled.refusal !== null) throw handled.refusal;
      const pollAt = Math.max(Date.now() + backoffMs(polls, POLL_MS_MIN, POLL_MS_MAX), this.#retryAfter);
      if (pollAt > deadline)
        throw new CaRefusal(200, { detail: `that the order is still ${status}` }, this.#retryAfter);
      await sleep(pollAt - Date.now());
    }
  }

  async #tryStep(order: acme.Order, placed: PlacedOrder): Promise<CaRefusal | null> {
    try {
      if (order.status === "pending") await this.#requestValidation(order);
      else if (order.status === "ready") await this.#finalize(order, placed);
      return null;
    } catch (error) {
      if (error instanceof CaRefusal && error.isFinal) return error;
      throw error;
    }
  }

  /** The load balancers respond to every token, so nothing needs to be prepared. */
  async #requestValidation(order: acme.Order): Promise<void> {
    const authorization = await this.#authorizationOf(order);
    if (authorization?.status !== "pending") return;
    const challenge = authorization.challenges.find(({ type }) => type === "http-01");
    if (challenge === undefined) throw new CaRefusal(400, { detail: "no HTTP-01 challenge for the name" }, 0);
    if (challenge.status === "pending") await this.#client.completeChallenge(challenge);
  }

  async #finalize(order: acme.Order, { name, key }: PlacedOrder): Promise<void> {
    const subject = { altNames: [name], ...(name.length <= COMMON_NAME_CHARS_MAX && { commonName: name }) };
    const [, request] = await acme.crypto.createCsr(subject, key);
    await this.#client.finalizeOrder(order, request);
  }

  /** The challenge has the precise cause. An order that has merely expired has none. */
  async #whyInvalid(order: acme.Order): Promise<string> {
    const authorization = await this.#authorizationOf(order).catch(() => undefined);
    const problem = authorization?.challenges.find(({ error }) => error !== undefined)?.error;
    return describeProblem(problem ?? order.error) ?? "the CA has ended the order without a certificate";
  }

  /** An order has one name, and so one authorization. */
  async #authorizationOf(order: acme.Order): Promise<acme.Authorization | undefined> {
    const authorizations = order.authorizations.slice(0, 1);
    return (await this.#client.getAuthorizations({ ...order, authorizations }))[0];
  }
}

/** `repeated` is the problem that the CA reports if an earlier request has already succeeded. */
async function outcomeOf(request: Promise<unknown>, repeated: string): Promise<AcmeFailure | null> {
  try {
    await request;
    return null;
  } catch (error) {
    if (!(error instanceof CaRefusal)) return failureOf(error);
    return error.type === repeated ? null : failureOf(error, error.isFinal && error.type !== "badNonce");
  }
}
