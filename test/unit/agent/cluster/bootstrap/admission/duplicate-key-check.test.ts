import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { FakeHost } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import {
  attemptJoin,
  errorState,
  JOIN,
  JoinFixture,
} from "#test/unit/agent/cluster/bootstrap/join-fixture.ts";

const PEER = "12D3KooWImage";
const CLONE_FAILURE = errorState("config_error", {
  field: "node.identity.uid",
  message: expect.stringMatching(
    /this host's data directory was cloned from it; stop the agent on this host/,
  ),
});

let fixture: JoinFixture;
/** Two hosts cloned from one disk image, so they share a key. */
let first: FakeHost;
let copy: FakeHost;

beforeEach(async () => {
  fixture = await JoinFixture.create();
  first = await fixture.createJoiner(PEER, "10.0.0.2");
  copy = await fixture.createJoiner(PEER, "10.0.0.3");
});
afterEach(() => fixture[Symbol.asyncDispose]());

const record = () => fixture.registry.state.members.get(PEER);
/** Whether the sponsor waits for the owner of the key to connect. */
const isWaiting = (): boolean => fixture.sponsorHost.clock.timers > 0;

describe("rejects a clone of a live member without writing", () => {
  test.each(["active", "joining"])("if the member is %s", async (status) => {
    await attemptJoin(first);
    if (status === "active")
      await fixture.registry.submit({ type: "member.activate", peer: PEER }, { by: "agent" });
    fixture.sponsorHost.connect(first);
    const { index } = fixture.registry.state;
    expect(await attemptJoin(copy)).toMatchObject(CLONE_FAILURE);
    expect(fixture.registry.state.index).toBe(index);
    expect(record()).toMatchObject({ status, addr: "10.0.0.2" });
  });

  test("in a dry run", async () => {
    await attemptJoin(first);
    fixture.sponsorHost.connect(first);
    const { signal } = new AbortController();
    const validation = await copy.driver.validate("join_cluster", JOIN, signal);
    expect(validation).toMatchObject({ ok: false, failure: { code: "config_error" } });
  });
});

test("a clone of the only member gets a duplicate-key error, not a self-join error", async () => {
  const duplicate = await fixture.createJoiner(fixture.sponsorHost.peer, "10.0.0.3");
  const cause = expect.stringMatching(/has the same key as this host.*move its data directory away/);
  expect(await attemptJoin(duplicate)).toMatchObject(
    errorState("connect_error", { tried: [{ address: "10.0.0.1", cause }] }),
  );
});

describe("a clone that joins while the original is still joining", () => {
  test("is rejected once the original connects", async () => {
    await attemptJoin(first);
    const ended = attemptJoin(copy);
    await vi.waitUntil(isWaiting);
    fixture.sponsorHost.connect(first);
    expect(await ended).toMatchObject(CLONE_FAILURE);
    expect(record()).toMatchObject({ addr: "10.0.0.2" });
  });

  test("takes over the member record if the original never connects", async () => {
    await attemptJoin(first);
    const ended = attemptJoin(copy);
    await vi.waitUntil(isWaiting);
    await fixture.sponsorHost.clock.advance(3000);
    expect(await ended).toMatchObject({ name: "completed" });
    expect(record()).toMatchObject({ uid: 2, addr: "10.0.0.3" });
  });

  test("only one is admitted if both are validated before either commits", async () => {
    const submit = fixture.registry.submit.bind(fixture.registry);
    const both = Promise.withResolvers<void>();
    let submitCount = 0;
    fixture.registry.submit = async (...args) => {
      submitCount += 1;
      if (submitCount === 2) both.resolve();
      await both.promise;
      return submit(...args);
    };
    const ends = [attemptJoin(first), attemptJoin(copy)];
    await vi.waitUntil(isWaiting);
    fixture.sponsorHost.connect(first);
    const names = (await Promise.all(ends)).map(({ name }) => name);
    expect(names.toSorted()).toEqual(["completed", "error"]);
  });
});
