import type { IncomingMessage } from "node:http";

import { outboundAddressFilter, type Network } from "#agent/lib/outbound/address-filter.ts";
import { callWebhook } from "#agent/lib/outbound/call-webhook.ts";
import { BlockedAddressError } from "#agent/lib/outbound/ssrf-guard.ts";
import { startTimer } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { TestResult } from "#shared/contract/notifications.ts";
import { maskedOutput } from "#shared/lib/mask-output.ts";
import { percentDecoded } from "#shared/lib/percent-decoded.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { formatOf, type Format } from "#shared/notifications/messages.ts";
import { urlSecretOf, type Channel } from "#shared/registry/queries/notification-settings.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { secretContext } from "#shared/registry/records/secret.ts";

// Only this file sees the URLs. No message of an error leaves it, because those contain host names.

const CALL_TIMEOUT_MS = 10_000;
const RESPONSE_CHARS_MAX = 300;

type Delivery = Omit<TestResult, "channel">;

export interface Receiver {
  /** Changes with the URL, without revealing it. */
  readonly id: string;
  readonly format: Format;
  /** Why no call can succeed, if that is known beforehand. */
  readonly problem: string | null;
  /** POSTs a body, or sends a GET without one. Never rejects. */
  call(body: object | null, signal?: AbortSignal): Promise<Delivery>;
}

/** Returns a channel's receiver, or null if nothing may be sent. */
export type Receivers = (channel: Channel) => Receiver | null;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly secrets: Pick<Secrets, "open">;
  readonly clock: Pick<Clock, "sleep">;
}

export function receiversOf(deps: Deps, options: { readonly allowed: readonly Network[] }): Receivers {
  return (channel) => {
    const { state } = deps.registry;
    const name = urlSecretOf(state, channel);
    if (name === null || isRehearsal(state)) return null;
    const id = `${name} ${state.secrets.get(name)?.changedAt}`;
    const url = urlIn(deps, name);
    if (typeof url === "string") return { id, format: "slack", problem: url, call: async () => failed(url) };
    return {
      id,
      format: formatOf(url.pathname),
      problem: null,
      call: (body, signal) => deliver(deps, url, body, options.allowed, signal),
    };
  };
}

/** Returns the URL in a secret, or why there is none. */
function urlIn({ registry, secrets }: Deps, name: string): URL | string {
  const stored = registry.state.secrets.get(name);
  if (stored === undefined) return `the secret ${name} does not exist`;
  const value = secrets.open(stored.ciphertext, secretContext(name));
  if (value === null) return `the secret ${name} cannot be decrypted`;
  const text = Buffer.from(value, "base64").toString().trim();
  const url = /^https?:\/\/\S+$/i.test(text) ? URL.parse(text) : null;
  return url ?? `the secret ${name} is not one URL that begins with https:// or http://`;
}

async function deliver(
  { clock }: Deps,
  url: URL,
  body: object | null,
  allowed: readonly Network[],
  stopped?: AbortSignal,
): Promise<Delivery> {
  const late = new AbortController();
  using _timer = startTimer(clock, CALL_TIMEOUT_MS, () => late.abort());
  const signal = stopped === undefined ? late.signal : AbortSignal.any([stopped, late.signal]);
  try {
    const response = await callWebhook(url, body, { isAllowed: outboundAddressFilter(allowed), signal });
    const { statusCode: status = 0 } = response;
    const note = status >= 300 && status < 400 ? ", and redirects are not followed" : "";
    return {
      delivered: status >= 200 && status < 300,
      outcome: `the receiver responded with HTTP ${status}${note}`,
      status,
      response: maskedOutput(await excerptOf(response), partsOf(url)),
    };
  } catch (error) {
    if (error instanceof BlockedAddressError)
      return failed("its address is local or reserved, and the setting senlin.webhooks_to does not allow it");
    if (late.signal.aborted) return failed(`the receiver did not respond within ${CALL_TIMEOUT_MS / 1000} s`);
    return failed(`the request failed with ${errorCode(error) ?? "an unknown error"}`);
  }
}

const failed = (outcome: string): Delivery => ({ delivered: false, outcome, status: null, response: "" });

/** Reads the start of a body. The status alone decides about a delivery, so a body that breaks off is no failure. */
async function excerptOf(response: IncomingMessage): Promise<string> {
  let text = "";
  try {
    for await (const chunk of response.setEncoding("utf8")) {
      text += chunk as string;
      if (text.length >= RESPONSE_CHARS_MAX) break;
    }
  } catch {
    // What has arrived is returned.
  }
  return text.slice(0, RESPONSE_CHARS_MAX).toWellFormed();
}

/** Error pages often quote the request. */
function partsOf({ hostname, username, password, pathname, search }: URL): string[] {
  const parts = [hostname, username, password, ...`${pathname}${search}`.split(/[/?&=]/)];
  const login = Buffer.from(percentDecoded(`${username}:${password}`)).toString("base64");
  return [...parts, ...parts.map(percentDecoded), login];
}
