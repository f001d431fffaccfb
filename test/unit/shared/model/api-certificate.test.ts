import { describe, expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import {
  type ApiCertificate,
  isManagedByCa,
  isAgentGenerated,
  issuedValidityFrom,
  needsIssuing,
  needsRenewal,
  validityAt,
  validityFrom,
} from "#shared/model/api-certificate.ts";

const DAY_MS = 86_400_000;
const at = (text: string) => epochMs(Date.parse(text));
const NOW = at("2026-12-01T00:00:00Z");

/** Returns the self-signed certificate that an agent would generate at the given time. */
function generatedAt(text: string, changes: Partial<ApiCertificate> = {}): ApiCertificate {
  return { selfSigned: true, complete: true, ...validityFrom(at(text)), ...changes };
}

/** Returns a certificate as version 0.1.0 generated it, where a wrong clock gave a wrong validity period. */
function generatedBy010(text: string): ApiCertificate {
  const notBefore = epochMs(at(text) - DAY_MS);
  return { selfSigned: true, complete: true, notBefore, notAfter: epochMs(notBefore + 3654 * DAY_MS) };
}

describe("an agent's self-signed certificate", () => {
  test("is valid from the day before, for ten years", () => {
    expect(validityFrom(NOW)).toEqual({
      notBefore: at("2026-11-30T00:00:00Z"),
      notAfter: at("2036-12-01T00:00:00Z"),
    });
  });

  test.each(["1970-01-01T00:00:10Z", "2010-01-01T00:00:00Z", "2026-12-01T00:00:00Z"])(
    "generated with the clock at %s is valid at the correct time",
    (wrong) => {
      expect(validityAt(generatedAt(wrong), NOW)).toBe("valid");
    },
  );

  test("is recognized by its signature and validity period", () => {
    expect(isAgentGenerated(generatedAt("2026-12-01T00:00:00Z"))).toBe(true);
    expect(isAgentGenerated(generatedBy010("2010-01-01T00:00:00Z"))).toBe(true);
    expect(isAgentGenerated(generatedAt("2026-12-01T00:00:00Z", { selfSigned: false }))).toBe(false);
    expect(
      isAgentGenerated(generatedAt("2026-12-01T00:00:00Z", { notAfter: at("2036-12-02T00:00:00Z") })),
    ).toBe(false);
  });
});

test.each<[string, ApiCertificate, string, boolean]>([
  ["valid and complete", generatedAt("2026-01-01T00:00:00Z"), "2026-12-01T00:00:00Z", false],
  ["expired", generatedAt("2026-01-01T00:00:00Z"), "2037-01-01T00:00:00Z", true],
  ["issued with the clock behind", generatedBy010("2010-01-01T00:00:00Z"), "2026-12-01T00:00:00Z", true],
  ["issued with the clock ahead", generatedAt("2099-01-01T00:00:00Z"), "2026-12-01T00:00:00Z", true],
  ["the clock is wrong now", generatedAt("2026-01-01T00:00:00Z"), "1970-01-01T00:00:10Z", false],
  [
    "for other addresses",
    generatedAt("2026-01-01T00:00:00Z", { complete: false }),
    "2026-12-01T00:00:00Z",
    true,
  ],
  [
    "an operator's, expired and for other names",
    { ...generatedAt("2026-01-01T00:00:00Z"), selfSigned: false, complete: false },
    "2037-01-01T00:00:00Z",
    false,
  ],
])("%s: renewed %4$s", (_, certificate, now, renewed) => {
  expect(needsRenewal(certificate, at(now))).toBe(renewed);
});

test("a CA-issued certificate is reissued after two thirds of its lifetime or a CA change", () => {
  const [now, day] = [1_800_000_000_000, 86_400_000];
  const issued = { ...issuedValidityFrom(epochMs(now)), selfSigned: false, complete: true, marked: true };
  const isDue = (days: number, hasIssued = true) =>
    needsIssuing(issued, { forAll: false, hasIssued }, epochMs(now + days * day));
  expect([isDue(59), isDue(60), isDue(0, false), isDue(-2)]).toEqual([false, true, true, true]);
  // An operator's certificate may have the same lifetime, so only the marker identifies CA-issued ones.
  expect([true, false].map((marked) => isManagedByCa({ ...issued, marked }, { forAll: true }))).toEqual([
    true,
    false,
  ]);
});
