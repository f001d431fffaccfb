import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { FakeHost } from "#test/unit/agent/bootstrap/fake-host.ts";
import { attempt, failure, JOIN, JoinBed } from "#test/unit/agent/bootstrap/join-bed.ts";

const PEER = "12D3KooWImage";
const COPIED = failure("config_error", {
  field: "node.identity.uid",
  message: expect.stringMatching(/the data folder of this host is a copy of that one's; stop the agent here/),
});

let bed: JoinBed;
/** Two hosts cloned from one disk image, so they share a key. */
let first: FakeHost;
let copy: FakeHost;

beforeEach(async () => {
  bed = await JoinBed.make();
  first = await bed.newcomer(PEER, "10.0.0.2");
  copy = await bed.newcomer(PEER, "10.0.0.3");
});
afterEach(() => bed[Symbol.asyncDispose]());

const record = () => bed.registry.state.members.get(PEER);
/** Whether the sponsor waits for the owner of the key to connect. */
const isWaiting = (): boolean => bed.founder.clock.timers > 0;

describe("rejects a clone of a live member without writing", () => {
  test.each(["active", "joining"])("if the member is %s", async (status) => {
    await attempt(first);
    if (status === "active")
      await bed.registry.submit({ type: "member.activate", peer: PEER }, { by: "agent" });
    bed.founder.connect(first);
    const { index } = bed.registry.state;
    expect(await attempt(copy)).toMatchObject(COPIED);
    expect(bed.registry.state.index).toBe(index);
    expect(record()).toMatchObject({ status, addr: "10.0.0.2" });
  });

  test("in a dry run", async () => {
    await attempt(first);
    bed.founder.connect(first);
    const { signal } = new AbortController();
    const rehearsed = await copy.driver.validate("join_cluster", JOIN, signal);
    expect(rehearsed).toMatchObject({ ok: false, failure: { code: "config_error" } });
  });
});

test("a clone of the only member gets a duplicate-key error, not a self-join error", async () => {
  const twin = await bed.newcomer(bed.founder.peer, "10.0.0.3");
  const cause = expect.stringMatching(/has the same key as this one.*move its data folder away/);
  expect(await attempt(twin)).toMatchObject(
    failure("connect_error", { tried: [{ address: "10.0.0.1", cause }] }),
  );
});

describe("a clone that joins while the original is still joining", () => {
  test("is rejected once the original connects", async () => {
    await attempt(first);
    const ended = attempt(copy);
    await vi.waitUntil(isWaiting);
    bed.founder.connect(first);
    expect(await ended).toMatchObject(COPIED);
    expect(record()).toMatchObject({ addr: "10.0.0.2" });
  });

  test("takes over the member record if the original never connects", async () => {
    await attempt(first);
    const ended = attempt(copy);
    await vi.waitUntil(isWaiting);
    await bed.founder.clock.advance(3000);
    expect(await ended).toMatchObject({ name: "completed" });
    expect(record()).toMatchObject({ uid: 2, addr: "10.0.0.3" });
  });

  test("only one is admitted if both are validated before either commits", async () => {
    const submit = bed.registry.submit.bind(bed.registry);
    const both = Promise.withResolvers<void>();
    let judged = 0;
    bed.registry.submit = async (...args) => {
      judged += 1;
      if (judged === 2) both.resolve();
      await both.promise;
      return submit(...args);
    };
    const ends = [attempt(first), attempt(copy)];
    await vi.waitUntil(isWaiting);
    bed.founder.connect(first);
    const names = (await Promise.all(ends)).map(({ name }) => name);
    expect(names.toSorted()).toEqual(["completed", "error"]);
  });
});
