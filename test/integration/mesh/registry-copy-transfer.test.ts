import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { expect, test } from "vitest";

import { addressOf, MeshHarness, joinIntoCluster, untilMeshed } from "./harness.ts";
import { RegistryCopyServer } from "#agent/cluster/bootstrap/recovery/registry-copy-server.ts";
import { CopyQuery } from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import { receive } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import { fetchCopy } from "#agent/cluster/bootstrap/recovery/download-registry-copy.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { CopyInfo } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { Prng } from "#shared/lib/prng.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { scram } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { buildClusterLog, PASSWORD } from "#test/unit/agent/cluster/bootstrap/recovery-fixture.ts";

test.each([
  ["a member", true],
  ["a non-member", false],
])("%s fetches a registry copy, and no link opens or drops", async (_who, isMember) => {
  await using harness = new MeshHarness();
  const requester = await harness.add();
  const holder = await harness.add();
  const members = isMember ? [requester, holder] : [holder];
  joinIntoCluster(members);
  await untilMeshed(members);

  const prng = new Prng(1);
  const noise = (): string =>
    Buffer.from(Array.from({ length: 90 }, () => prng.below(256))).toString("base64");
  const entries = await buildClusterLog((log) => {
    for (let i = 0; i < 4000; i += 1) log.must({ type: "zone.create", name: noise() });
  });
  const state = emptyState();
  for (const entry of entries) applyEntry(state, entry);
  const registry = new LocalRegistry();
  registry.quorum = false;
  const identity = { clusterId: "c1", incarnation: 1, uid: 1, contacts: [] };
  const copies = new RegistryCopyServer({
    self: holder.mesh.self,
    runtime: { registry, copy: () => Promise.resolve({ identity, state }) },
    identity: { cluster: () => Promise.resolve(identity) },
    streams: holder.mesh.streams,
    scram,
    loginThrottle: new QueuedLoginThrottle({ clock: new SystemClock() }),
    clock: new SystemClock(),
    log: new RecordingLog(),
    isMember: () => true,
    isRecovering: () => false,
  });
  holder.mesh.onJoin(async (channel) => {
    await copies.handle(channel, await receive(channel, CopyQuery, { timeoutMs: 5000 }));
  });

  const { term, index, at } = state;
  const info: CopyInfo = {
    source: "agent",
    where: "holder",
    peer: holder.mesh.self,
    clusterId: "c1",
    clusterName: "my.cluster",
    incarnation: 1,
    term,
    index,
    at,
    ageMs: null,
  };
  const fetched = await fetchCopy(
    { self: requester.mesh.self, scram, transport: requester.mesh, clock: new SystemClock() },
    addressOf(holder.mesh),
    { info, credentials: { username: "admin", password: PASSWORD } },
    AbortSignal.timeout(20_000),
  );
  expect(fetched.zones).toEqual(state.zones);
  expect(fetched.fingerprint.sum).toBe(state.fingerprint.sum);
  for (const { events } of [requester, holder])
    expect(events.map(({ type }) => type)).toEqual(isMember ? ["up"] : []);
});
