import { beforeEach, describe, expect, test } from "vitest";

import { certificateStatusesOf } from "#shared/acme/certificate-status.ts";
import { dueOrders, mayValidate, needsNewAccount, usableAccountOf } from "#shared/acme/next-orders.ts";
import { nextAttemptAt, renewalTimeOf } from "#shared/acme/order-schedule.ts";
import { nextCheckAt, watchedCertificates } from "#shared/acme/renewal-checks.ts";
import { DEFAULT_DIRECTORY } from "#shared/acme/settings.ts";
import { trackLostKeys, trackNames, UNUSED_MS_MAX } from "#shared/acme/tracked-names.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import { siteCertificateIssues } from "#shared/issues/site-certificates.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { BalancerReport } from "#shared/model/balancer-report.ts";
import { SITE_CERTIFICATES_MAX } from "#shared/registry/limits.ts";
import { challengeThumbprintOf } from "#shared/registry/queries/site-certificates.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { balancingHosts, setAcme, setSites } from "#test/support/instances/site-fixture.ts";

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
const START = 1_800_000_000_000;
const SHOP = "shop.example.com";
const [ONE, TWO] = ["1".repeat(43), "2".repeat(43)];
const NONE = new Set<string>();

let log: ReturnType<typeof withHosts>;
let now: number;

function track(): void {
  for (let next; (next = trackNames(log.state, epochMs(now))) !== null;) log.must(next);
}
function setAccount(thumbprint: string, directory = DEFAULT_DIRECTORY): void {
  const instead_of = challengeThumbprintOf(log.state);
  log.must({ type: "acme.set_account", directory, thumbprint, ciphertext: "account", instead_of });
}
const recordOf = (name = SHOP) => log.state.siteCertificates.get(name) ?? expect.unreachable(name);
const account = () => usableAccountOf(log.state) ?? expect.unreachable("no account");
const attempt = (name = SHOP) => ({
  name,
  attempt: recordOf(name).attempt,
  thumbprint: ONE,
  at: epochMs(now),
});
const ordering = (name = SHOP) =>
  ({ type: "acme.ordered", ...attempt(name), url: "https://ca/order", ciphertext: "key" }) as const;
const issue = (lifeMs: number) =>
  log.must({ type: "acme.issued", ...attempt(), ciphertext: "pem", expires_at: epochMs(now + lifeMs) });
const fail = (retry_after = 0, has_order_ended = true) =>
  log.must({ type: "acme.failed", ...attempt(), reason: "no route", retry_after, has_order_ended });
const nextAt = () => nextAttemptAt(recordOf(), account());

/** Fails each attempt as soon as it may start, and returns the times. */
function failUntil(end: number, between = () => undefined as unknown): number[] {
  const times = [];
  for (now = Math.max(now, nextAt()); now < end; now = nextAt()) {
    times.push(now);
    fail();
    between();
  }
  return times;
}

beforeEach(() => {
  [log, now] = [withHosts(2), START];
  setSites(log.state, SHOP);
  track();
  log.must(setAcme({ accept_terms: "on" }));
  setAccount(ONE);
});

describe("the CA's renewal window", () => {
  const suggest = (start: number, end: number) =>
    log.must({
      type: "acme.suggested",
      name: SHOP,
      obtained_at: epochMs(START),
      start: START + start,
      end: START + end,
      at: epochMs(now),
    });

  test.each([
    ["earlier than usual", 20 * DAY, 22 * DAY, 20 * DAY, 22 * DAY],
    ["later than usual", 70 * DAY, 72 * DAY, 70 * DAY, 72 * DAY],
    ["in the past, but not in a loop", -2 * HOUR, -HOUR, HOUR, HOUR],
    ["after the expiry, but in time", 100 * DAY, 101 * DAY, 81 * DAY, 81 * DAY],
  ])("is followed if it is %s", (_what, start, end, earliest, latest) => {
    issue(90 * DAY);
    suggest(start, end);
    expect(nextAt() - START).toBeGreaterThanOrEqual(earliest);
    expect(nextAt() - START).toBeLessThanOrEqual(latest);
  });

  test("applies only to the certificate that was asked about", () => {
    now += DAY;
    issue(90 * DAY);
    suggest(0, HOUR);
    expect(nextAt()).toBe(now + 60 * DAY);
  });

  test("is asked for again when the CA says, within six hours", () => {
    const pauses = [now + 1, now + HOUR, now + 7 * DAY, 0, null].map((at) => nextCheckAt(at, now) - now);
    expect(pauses).toEqual([MINUTE, HOUR, 6 * HOUR, 6 * HOUR, 30 * MINUTE]);
  });

  test("is not asked for while the cluster has agents that cannot store it", () => {
    issue(90 * DAY);
    const watched = (level: number) => watchedCertificates({ ...log.state, level }, DEFAULT_DIRECTORY, now);
    expect([watched(6).length, watched(7).length]).toEqual([0, 1]);
  });
});

describe("a requested renewal", () => {
  const renew = (name: string | null, revokes = true) => log.must({ type: "acme.renew", name, revokes });
  beforeEach(() => void issue(90 * DAY));

  test("is due at once, and accepts no key from before it", () => {
    log.must(ordering());
    const late = {
      type: "acme.issued",
      ...attempt(),
      ciphertext: "pem",
      expires_at: epochMs(now + DAY),
    } as const;
    renew(SHOP);
    expect([recordOf().order, log.apply(late).result?.ok]).toEqual([undefined, false]);
    expect(dueOrders(log.state, account(), now, NONE)).toEqual([recordOf()]);
    issue(90 * DAY);
    expect(nextAt()).toBe(now + 60 * DAY);
  });

  test("keeps its order and its revocation if it is repeated, or the directory changes", () => {
    renew(SHOP);
    log.must(ordering());
    renew(SHOP, false);
    expect(recordOf().order).toBeDefined();
    setAccount(TWO, "https://other/dir");
    expect(recordOf().issued?.replacement?.revokes).toBe(true);
  });

  test("of everything orders nothing with the former account, and shows why that is still there", () => {
    renew(null);
    expect([usableAccountOf(log.state), needsNewAccount(log.state, () => false)]).toEqual([null, true]);
    log.must({ type: "acme.deactivation_failed", thumbprint: ONE, reason: "no route" });
    const statuses = () =>
      certificateStatusesOf(
        { registry: log.state, membership: balancingHosts(log.state) },
        log.state.at,
        () => null,
      );
    expect(statuses()).toMatchObject([{ obstacle: { kind: "account" } }]);
    const next = { directory: DEFAULT_DIRECTORY, thumbprint: TWO, ciphertext: "account", instead_of: ONE };
    log.must({ type: "acme.set_account", ...next, deactivation_failure: "unknown key" });
    expect(statuses()).toMatchObject([
      { isRenewing: true, warnings: [expect.stringContaining("unknown key")] },
    ]);
  });

  test("follows from another directory, even if that is changed back", () => {
    setAccount(TWO, "https://other/dir");
    setAccount(ONE);
    expect(dueOrders(log.state, account(), now, NONE)).toEqual([recordOf()]);
  });
});

describe("the schedule", () => {
  test.each([
    [MINUTE, 30_000],
    [6 * DAY, 3 * DAY],
    [45 * DAY, 30 * DAY],
    [90 * DAY, 60 * DAY],
  ])("a certificate that lives %i ms is renewed after %i ms", (lifeMs, afterMs) => {
    issue(lifeMs);
    expect(dueOrders(log.state, account(), START + afterMs - 1, NONE)).toEqual([]);
    expect(dueOrders(log.state, account(), START + afterMs, NONE)).toEqual([recordOf()]);
  });

  test("a name that keeps failing ends up at one attempt a day", () => {
    const times = failUntil(START + 30 * DAY);
    const pauses = times.slice(1).map((at, i) => (at - (times[i] ?? 0)) / MINUTE);
    expect(pauses.slice(0, 10)).toEqual([1, 5, 15, 45, 120, 240, 480, 960, 1440, 1440]);
  });

  test("constant retries stay within Let's Encrypt's five failures, refilled every 12 minutes", () => {
    const times = failUntil(START + DAY, () => log.must({ type: "acme.retry", name: SHOP }));
    expect(times[1]).toBe(START + 5000);
    for (const [i, at] of times.entries())
      expect(i + 1).toBeLessThanOrEqual(5 + (at - START) / (12 * MINUTE));
  });

  test("Retry-After outlasts a retry", () => {
    fail(START + 3 * HOUR, false);
    log.must({ type: "acme.retry", name: SHOP });
    expect(nextAt()).toBe(START + 3 * HOUR);
  });

  test.each([MINUTE, 6 * DAY])("a renewal is tried several times within a life of %i ms", (lifeMs) => {
    issue(lifeMs);
    const times = failUntil(START + lifeMs);
    expect(times[0]).toBe(renewalTimeOf(recordOf().issued ?? expect.unreachable()));
    expect(times.length).toBeGreaterThanOrEqual(4);
  });

  test("many names stay within Let's Encrypt's 300 orders, refilled every 36 s, and two at a time", () => {
    setSites(log.state, ...Array.from({ length: 400 }, (_, i) => `n${i}.example.com`));
    track();
    const placed = new Set<string>();
    const running = { has: (name: string) => placed.has(name), size: 0 };
    for (; placed.size < 400; now += 5000) {
      const due = dueOrders(log.state, account(), now, running);
      expect(due.length).toBeLessThanOrEqual(2);
      for (const { name } of due) log.must(ordering(name));
      for (const { name } of due) placed.add(name);
      expect(placed.size).toBeLessThanOrEqual(300 + (now - START) / 36_000);
    }
  });

  test.each([
    [2, 0, 0, true],
    [1, 1, 19_999, false],
    [1, 1, 20_000, true],
    [0, 2, HOUR, false],
  ])("with %i hosts serving challenges and %i not, after %i ms: %s", (serving, others, waitedMs, may) => {
    const lacking = Array.from({ length: others }, () => ({ name: "host", code: null }));
    expect(mayValidate({ serving, lacking }, waitedMs)).toBe(may);
  });
});

describe("the records", () => {
  test("nothing is ordered, and no account is made, unless the terms are accepted", () => {
    log.must(setAcme({ accept_terms: "off", directory: "https://other/dir" }));
    expect([usableAccountOf(log.state), needsNewAccount(log.state, () => true)]).toEqual([null, false]);
    log.must(setAcme({ directory: DEFAULT_DIRECTORY }));
    expect(usableAccountOf(log.state)).toBeNull();
  });

  test("a deposed leader's order and result are refused", () => {
    const late = ordering();
    log.must(late);
    expect(log.apply(late).result?.ok).toBe(false);
    issue(DAY);
    expect(log.apply(late).result?.ok).toBe(false);
    const former = ordering();
    setAccount(TWO);
    expect(log.apply(former).result?.ok).toBe(false);
  });

  test("an order outlives a failure that has not ended it, but not its account", () => {
    log.must(ordering());
    fail(0, false);
    expect(recordOf().order).toBeDefined();
    setAccount(TWO);
    expect([recordOf().order, recordOf().failure]).toEqual([undefined, undefined]);
  });

  test("a site that comes back orders nothing, and an unused certificate is dropped after 30 days", () => {
    issue(90 * DAY);
    const trackAfter = (ms: number, ...sites: string[]) => {
      now += ms;
      setSites(log.state, ...sites);
      track();
      return [log.state.siteCertificates.size, dueOrders(log.state, account(), now, NONE).length];
    };
    expect([trackAfter(0), trackAfter(UNUSED_MS_MAX - 1), trackAfter(0, SHOP)]).toEqual([
      [1, 0],
      [1, 0],
      [1, 0],
    ]);
    expect([trackAfter(40 * DAY), trackAfter(UNUSED_MS_MAX)]).toEqual([
      [1, 0],
      [0, 0],
    ]);
  });

  test("a certificate whose key is lost is ordered again, unless the key is restored first", () => {
    issue(DAY);
    log.must(ordering());
    const before = recordOf().issued;
    const withLost = (...lost: string[]) => {
      for (let next; (next = trackLostKeys(log.state, (one) => lost.includes(one))) !== null;) log.must(next);
      return [recordOf().issued, recordOf().order, nextAt() <= now];
    };
    expect(withLost("pem", "key")).toEqual([before, undefined, true]);
    expect(withLost()).toEqual([before, undefined, false]);
    expect(needsNewAccount(log.state, (ciphertext) => ciphertext === "account")).toBe(true);
  });

  test("a snapshot keeps them", () => {
    issue(DAY);
    log.must(ordering());
    fail(0, false);
    log.state.scalingGroups.clear();
    const { siteCertificates, acmeAccounts } = decodeState(encodeState(log.state));
    expect([...siteCertificates.values(), ...acmeAccounts.values()]).toEqual([recordOf(), account()]);
  });
});

describe("the issues", () => {
  function issues({ expiresAt = 0, report }: { expiresAt?: number; report?: Partial<BalancerReport> } = {}) {
    const context = {
      now,
      registry: log.state,
      membership: balancingHosts(log.state, () => report),
      consensus: { quorum: true, halted: null, ageMs: 0 },
      secretExpiry: () => expiresAt,
    } as unknown as IssueContext;
    return siteCertificateIssues(context).map(
      ({ kind, summary, command }) => `${kind}: ${summary}; ${command}`,
    );
  }
  const only = (pattern: RegExp) => [expect.stringMatching(pattern)];

  test("a secret's certificate warns from 14 days, and is critical once expired", () => {
    log.must({ type: "secret.set", name: "cert", ciphertext: "x" });
    setSites(log.state, { host: ["a.test", "b.test"], certificate: { secret: "cert" } });
    expect(issues({ expiresAt: now + 14 * DAY })).toEqual([]);
    expect(issues({ expiresAt: now + 14 * DAY - 1 })).toEqual(
      only(/^site_certificate_expiring: Certificate of a.test, b.test expires .*secrets set cert /),
    );
    expect(issues({ expiresAt: now - 1 })).toEqual(only(/^site_certificate_expired/));
  });

  test("a first order is no issue until it fails or is late", () => {
    expect(issues()).toEqual([]);
    now += 2 * MINUTE;
    expect(issues({ report: { blocked: [{ port: 80, code: "EADDRINUSE" }] } })).toEqual(
      only(/^site_certificate_missing: .* port 80, which cannot be opened on .* \(EADDRINUSE\)/),
    );
    now = START;
    fail();
    expect(issues()).toEqual(only(/^site_certificate_missing: .*: no route; muster certificates retry shop/));
  });

  test("all names share the issue about the terms", () => {
    log.must(setAcme({ accept_terms: "off" }));
    setSites(log.state, SHOP, "blog.example.com");
    expect(issues()).toEqual(
      only(/blog.example.com, shop.example.com: .*; muster config set acme.accept_terms=on$/),
    );
  });

  test("a short life is no issue, but a failing renewal is", () => {
    issue(6 * DAY);
    now += 3 * DAY;
    expect(issues()).toEqual([]);
    fail();
    expect(issues()).toEqual(only(/^site_certificate_expiring: .* cannot be renewed: no route/));
    now += 3 * DAY + 1;
    expect(issues()).toEqual(only(/^site_certificate_expired/));
  });

  test("a change of the CA is no issue while the certificate is fresh", () => {
    issue(90 * DAY);
    now += DAY;
    log.must(setAcme({ directory: "https://other/dir" }));
    expect(issues({ report: {} })).toEqual([]);
  });

  test("at the limit, unused certificates make room, and further names are reported", () => {
    setSites(log.state, ...Array.from({ length: SITE_CERTIFICATES_MAX + 1 }, (_, i) => `n${i}.example.com`));
    track();
    expect(log.state.siteCertificates.has(SHOP)).toBe(false);
    expect(issues()).toEqual(
      only(/no certificate for n\d+.example.com: the cluster has the maximum of 1024/),
    );
  });
});
