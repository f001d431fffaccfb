import { describe, expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import {
  type ApiCertificate,
  isIssuedFor,
  isOwn,
  issuedValidityFrom,
  isToIssue,
  isToRenew,
  validityAt,
  validityFrom,
} from "#shared/model/api-certificate.ts";

const DAY_MS = 86_400_000;
const at = (text: string) => epochMs(Date.parse(text));
const NOW = at("2026-12-01T00:00:00Z");

/** As an agent makes it at that time. */
function madeAt(text: string, changes: Partial<ApiCertificate> = {}): ApiCertificate {
  return { selfSigned: true, complete: true, ...validityFrom(at(text)), ...changes };
}

/** As 0.1.0 made it: with a wrong clock, for a wrong time. */
function madeBy010(text: string): ApiCertificate {
  const notBefore = epochMs(at(text) - DAY_MS);
  return { selfSigned: true, complete: true, notBefore, notAfter: epochMs(notBefore + 3654 * DAY_MS) };
}

describe("a certificate that an agent makes", () => {
  test("is valid from the day before, for ten years", () => {
    expect(validityFrom(NOW)).toEqual({
      notBefore: at("2026-11-30T00:00:00Z"),
      notAfter: at("2036-12-01T00:00:00Z"),
    });
  });

  test.each(["1970-01-01T00:00:10Z", "2010-01-01T00:00:00Z", "2026-12-01T00:00:00Z"])(
    "when the clock says %s, is valid once it is right",
    (wrong) => {
      expect(validityAt(madeAt(wrong), NOW)).toBe("valid");
    },
  );

  test("is told from those of others by its signature and its time", () => {
    expect(isOwn(madeAt("2026-12-01T00:00:00Z"))).toBe(true);
    expect(isOwn(madeBy010("2010-01-01T00:00:00Z"))).toBe(true);
    expect(isOwn(madeAt("2026-12-01T00:00:00Z", { selfSigned: false }))).toBe(false);
    expect(isOwn(madeAt("2026-12-01T00:00:00Z", { notAfter: at("2036-12-02T00:00:00Z") }))).toBe(false);
  });
});

test.each<[string, ApiCertificate, string, boolean]>([
  ["valid and complete", madeAt("2026-01-01T00:00:00Z"), "2026-12-01T00:00:00Z", false],
  ["expired", madeAt("2026-01-01T00:00:00Z"), "2037-01-01T00:00:00Z", true],
  ["made by a clock that was behind", madeBy010("2010-01-01T00:00:00Z"), "2026-12-01T00:00:00Z", true],
  ["made by a clock that was ahead", madeAt("2099-01-01T00:00:00Z"), "2026-12-01T00:00:00Z", true],
  ["the clock is wrong now", madeAt("2026-01-01T00:00:00Z"), "1970-01-01T00:00:10Z", false],
  ["for other addresses", madeAt("2026-01-01T00:00:00Z", { complete: false }), "2026-12-01T00:00:00Z", true],
  [
    "an operator's, expired and for other names",
    { ...madeAt("2026-01-01T00:00:00Z"), selfSigned: false, complete: false },
    "2037-01-01T00:00:00Z",
    false,
  ],
])("%s: renewed %4$s", (_, certificate, now, renewed) => {
  expect(isToRenew(certificate, at(now))).toBe(renewed);
});

test("one of the cluster's authority is issued anew after two thirds of its time, and for another authority", () => {
  const [now, day] = [1_800_000_000_000, 86_400_000];
  const issued = { ...issuedValidityFrom(epochMs(now)), selfSigned: false, complete: true, marked: true };
  const isDue = (days: number, hasIssued = true) =>
    isToIssue(issued, { forAll: false, hasIssued }, epochMs(now + days * day));
  expect([isDue(59), isDue(60), isDue(0, false), isDue(-2)]).toEqual([false, true, true, true]);
  // An operator's may be for just as long.
  expect([true, false].map((marked) => isIssuedFor({ ...issued, marked }, { forAll: true }))).toEqual([
    true,
    false,
  ]);
});
