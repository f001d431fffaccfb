import { expect, test } from "vitest";

import { objectionToCutover, type SentinelReport } from "#shared/databases/source/cutover-check.ts";
import { planReconnection, type Follower } from "#shared/databases/source/reconnection.ts";
import type { SourceFacts } from "#shared/databases/source/source-facts.ts";
import { carriedOptions, sourceSettingNotes } from "#shared/databases/source/source-settings.ts";

const release = { product: "redis", version: "8.8.0" } as const;
const VALKEY = { product: "valkey", version: "9.1.0" } as const;
const SOURCE: SourceFacts = {
  release,
  position: "a:900",
  forkedAt: null,
  backlogFrom: 100,
  upstream: null,
  isLoading: false,
  changes: 7,
  savedAtS: 1,
  memoryBytes: 1,
  databases: 1,
};
const FOLLOWER: Follower = { release, cfg: {}, position: "a:500", canResume: true, fullSyncs: 0, idleMs: 0 };
const upstream = { address: "top:6379", isLinked: true };

test.each<[string, Partial<SourceFacts>, Partial<Follower>, string]>([
  ["a short break", {}, { fullSyncs: 3 }, "partial"],
  ["a long break", { backlogFrom: 501 }, {}, "full"],
  ["a failover", { position: "b:900", forkedAt: "a:500" }, {}, "partial"],
  ["a restart from an older dump", { position: "b:900", forkedAt: "a:499" }, {}, "history has changed"],
  ["a restart with other data", { position: "b:900" }, {}, "history has changed"],
  ["a restart without data", { position: "b:0", databases: 0 }, {}, "lost all its data"],
  ["a resync", { position: "b:900" }, { position: null }, "full"],
  ["the start of a load", { isLoading: true }, { position: null }, "loading"],
  ["an upgrade", {}, { release: VALKEY }, "Redis 8.8, but this replica runs Valkey 9.1"],
  [
    "an upgrade that Valkey may try",
    {},
    { release: VALKEY, cfg: { "rdb-version-check": "relaxed" } },
    "partial",
  ],
  ["failed syncs", {}, { canResume: false, fullSyncs: 3, idleMs: 19_999 }, "waits 20 s"],
  ["the backoff", {}, { canResume: false, fullSyncs: 3, idleMs: 20_000 }, "full"],
])("reconnecting to a source after %s", (_, source, follower, expected) => {
  const plan = planReconnection({ ...SOURCE, ...source }, { ...FOLLOWER, ...follower });
  expect("sync" in plan ? plan.sync : plan.obstacle).toContain(expected);
});

const UNWATCHED = { isWatched: false, primaries: [] };
const naming = (address: string) => ({
  isWatched: true,
  primaries: [{ address, isSource: address === "own:6379" }],
});

test.each<[string, Partial<SourceFacts>, SentinelReport | null, RegExp]>([
  ["only pings", { position: "a:914" }, null, /^final/],
  ["gets writes", { position: "a:999", changes: 8 }, UNWATCHED, /^refuse.*writes/],
  ["has reset its count of writes", { position: "a:999", savedAtS: 2 }, UNWATCHED, /^wait/],
  ["has restarted", { position: "b:900" }, UNWATCHED, /^refuse.*restarted/],
  ["gets hello messages", { position: "a:999" }, naming("own:6379"), /^final/],
  ["hides its messages", { position: "a:999" }, null, /^refuse.*SUBSCRIBE/],
  ["was deposed", { position: "a:999" }, naming("new:6379"), /^refuse.*new:6379/],
  ["has silent Sentinels", {}, { isWatched: true, primaries: [] }, /^wait/],
  ["has lost its primary", { upstream: { ...upstream, isLinked: false } }, UNWATCHED, /^refuse.*lost/],
  ["has a silent primary", { upstream }, UNWATCHED, /^wait/],
  ["hears from its primary", { upstream, position: "a:999" }, naming("top:6379"), /^final/],
  ["has a deposed primary", { upstream, position: "a:999" }, naming("new:6379"), /^refuse/],
])("cutting over from a source that %s", (_, after, sentinels, expected) => {
  const found = objectionToCutover(SOURCE, { ...SOURCE, ...after }, sentinels);
  expect(found === null ? "final" : `${found.isPending ? "wait" : "refuse"}: ${found.reason}`).toMatch(
    expected,
  );
});

test("each setting of a source is carried over or named", () => {
  const options = { "maxmemory-policy": "allkeys-lru", "maxmemory-samples": "5", databases: "32" };
  const settings = {
    options,
    memoryLimitBytes: 2 ** 26,
    users: ["default", "shop", "billing"],
    modules: ["ReJSON"],
  };
  const cfg = carriedOptions(settings);
  expect(cfg).toEqual({ "maxmemory-policy": "allkeys-lru" });
  expect(sourceSettingNotes(settings, { name: "shop", cfg, logins: ["shop"] })).toEqual(
    [
      /as at the source: maxmemory-policy=allkeys-lru\./,
      /differ here: databases=32\./,
      /--memory 64M/,
      /: billing\./,
      /ReJSON/,
      /not reveal.*notify-keyspace-events/,
    ].map((line) => expect.stringMatching(line)),
  );
});
