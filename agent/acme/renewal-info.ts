import { X509Certificate } from "node:crypto";

import { AsnConvert } from "@peculiar/asn1-schema";
import { AuthorityKeyIdentifier, Certificate, id_ce_authorityKeyIdentifier } from "@peculiar/asn1-x509";

import type { AcmeFailure, RenewalInfo } from "#agent/ports/acme.ts";
import { isRecord, tryParseJson } from "#shared/lib/json.ts";
import { CaRefusal, failureOf, parseRetryAfter } from "./ca-problems.ts";
import { requestFromCa, type CaTrust } from "./ca-requests.ts";

// ACME Renewal Information (RFC 9773). It needs no account.

/** Returns the ID of a chain's first certificate, or null if that names no key of its issuer (section 4.1). */
export function renewalIdOf(chain: string): string | null {
  const { extensions, serialNumber } = AsnConvert.parse(
    new X509Certificate(chain).raw,
    Certificate,
  ).tbsCertificate;
  const extension = extensions?.find(({ extnID }) => extnID === id_ce_authorityKeyIdentifier);
  const issuer = extension && AsnConvert.parse(extension.extnValue, AuthorityKeyIdentifier).keyIdentifier;
  if (issuer === undefined) return null;
  return [issuer.buffer, serialNumber].map((bytes) => Buffer.from(bytes).toString("base64url")).join(".");
}

/** Returns null if the CA offers no renewal information. */
export async function renewalInfoUrlOf(trust: CaTrust): Promise<string | null> {
  const { renewalInfo } = (await get(trust, trust.directory)).json;
  return typeof renewalInfo === "string" ? renewalInfo.replace(/\/$/, "") : null;
}

export async function fetchRenewalInfo(trust: CaTrust, chains: readonly string[]) {
  const base = await renewalInfoUrlOf(trust);
  const ask = async (chain: string): Promise<RenewalInfo | AcmeFailure> => {
    const id = renewalIdOf(chain);
    if (base === null || id === null) return { window: null, retryAfter: 0 };
    const { json, retryAfter } = await get(trust, `${base}/${id}`);
    const { start, end } = isRecord(json["suggestedWindow"]) ? json["suggestedWindow"] : {};
    const window = { start: timeOf(start), end: timeOf(end) };
    return window.start < window.end
      ? { window, retryAfter }
      : failureOf("the CA names no valid renewal window");
  };
  return Promise.all(chains.map((chain) => ask(chain).catch(failureOf)));
}

const timeOf = (text: unknown): number => (typeof text === "string" ? Date.parse(text) : NaN);

async function get(trust: CaTrust, url: string) {
  const { status, headers, text } = await requestFromCa(trust, { method: "GET", url });
  const [json, retryAfter] = [tryParseJson(text), parseRetryAfter(headers["retry-after"], Date.now())];
  if (status !== 200) throw new CaRefusal(status, json, retryAfter);
  if (!isRecord(json)) throw new Error(`the response from ${url} is not ACME`);
  return { json, retryAfter };
}
