import { expect, test } from "vitest";

import { HistoryRecorder } from "#agent/telemetry/issues/metric-history-recorder.ts";
import { TIME_SERIES_POINTS_MAX } from "#shared/lib/limits.ts";
import { FakeApi, SELF_PEER, seedFacts } from "#test/support/fakes/fake-api.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";

const MINUTE_MS = 60_000;

function recordOf({ clock, registry, membership }: FakeApi, facts = seedFacts()): HistoryRecorder {
  const transport = new FakeMesh({ clock }).join(SELF_PEER);
  const record = new HistoryRecorder({
    clock,
    registry,
    membership,
    transport,
    groups: {} as never,
    inventory: { current: () => facts },
  });
  record.start();
  return record;
}

test("time series cover the last day and stay ordered when the wall clock jumps", async () => {
  await using api = new FakeApi();
  const facts = seedFacts();
  using record = recordOf(api, facts);
  for (let minute = 1; minute <= TIME_SERIES_POINTS_MAX + 100; minute += 1) {
    facts.live.load[0] = minute;
    if (minute === 700) api.clock.jumpWall(-3_600_000);
    api.clock.advanceSync(MINUTE_MS);
  }
  const { at_ms, load } = await record.curves(SELF_PEER);
  expect(load.slice(0, -1)).toEqual(Array.from({ length: TIME_SERIES_POINTS_MAX }, (_, n) => 101 + n));
  expect(at_ms).toEqual(at_ms.toSorted((a, b) => a - b));
  expect([at_ms[0], at_ms.at(-1)]).toEqual([
    api.clock.now() - (TIME_SERIES_POINTS_MAX - 1) * MINUTE_MS,
    api.clock.now(),
  ]);
});

test("records a change on another host once, and does not query a dead host", async () => {
  await using api = new FakeApi();
  await api.createCluster();
  const peer = await api.addMember();
  using record = recordOf(api);
  for (const cores of [2, 2, 8, 8]) {
    const facts = seedFacts();
    facts.static.cpu.cores = cores;
    api.membership.receive({ peer, name: "host-2", facts, apiUrls: [], meshAddrs: [] });
    api.clock.advanceSync(MINUTE_MS);
  }
  expect(record.changes(peer).changes).toEqual([
    { what: "cores", from: "2", to: "8", at_ms: api.clock.now() - MINUTE_MS },
  ]);
  api.membership.setLiveness(peer, "dead");
  await expect(record.curves(peer)).rejects.toMatchObject({ kind: "peer_unreachable" });
  expect((await record.roundTrips(peer)).rtt_ms.flat()).toEqual([null, null, null, null]);
});

test("a sample's timestamp is stable under clock jitter", async () => {
  await using api = new FakeApi();
  using record = recordOf(api);
  const first = async () => (await record.curves(SELF_PEER)).at_ms[0];
  const before = await first();
  api.clock.jumpWall(1);
  expect(await first()).toBe(before);
});
