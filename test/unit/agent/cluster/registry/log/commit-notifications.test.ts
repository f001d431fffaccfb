import { beforeEach, expect, test } from "vitest";

import { CommitNotices } from "#agent/cluster/registry/log/commit-notifications.ts";
import type { Message } from "#shared/cluster/consensus/raft-messages.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

let clock: FakeClock;
let sent: string[];
let notices: CommitNotices;

beforeEach(() => {
  clock = new FakeClock();
  sent = [];
  const send = (message: Message): void => {
    sent.push(`${message.type} ${"commit" in message ? message.commit : ""} to ${message.to}`);
  };
  notices = new CommitNotices({ clock, send });
});

const commit = (to: string, index: number): Message => ({
  type: "commit",
  from: "l",
  to,
  term: 1,
  commit: index,
});
const append = (to: string, index: number): Message => {
  return { type: "append", from: "l", to, term: 1, prevIndex: 0, prevTerm: 0, entries: [], commit: index };
};

test("briefly delays a commit notice that is not awaited", async () => {
  notices.send(commit("a", 5));
  expect(sent).toEqual([]);
  await clock.advance(2);
  expect(sent).toEqual(["commit 5 to a"]);
});

test("an append replaces the pending notice of the same follower only", async () => {
  notices.send(commit("a", 5));
  notices.send(commit("b", 5));
  notices.send(append("a", 5));
  await clock.advance(2);
  expect(sent).toEqual(["append 5 to a", "commit 5 to b"]);
});

test("an append with a lower commit index does not replace the notice", async () => {
  notices.send(commit("a", 5));
  notices.send(append("a", 4));
  await clock.advance(2);
  expect(sent).toEqual(["append 4 to a", "commit 5 to a"]);
});

test("a newer notice replaces the pending one and restarts the delay", async () => {
  notices.send(commit("a", 5));
  await clock.advance(1);
  notices.send(commit("a", 6));
  await clock.advance(1);
  expect(sent).toEqual([]);
  await clock.advance(2);
  expect(sent).toEqual(["commit 6 to a"]);
});

test("sends only the notice for an awaited index immediately", async () => {
  notices.markAwaited("a", 6);
  notices.send(commit("a", 5));
  expect(sent).toEqual([]);
  notices.send(commit("a", 6));
  expect(sent).toEqual(["commit 6 to a"]);
  notices.send(commit("a", 7));
  await clock.advance(1);
  expect(sent).toHaveLength(1);
});

test("flushes a pending notice when its index becomes awaited", () => {
  notices.send(commit("a", 5));
  notices.markAwaited("a", 6);
  expect(sent).toEqual([]);
  notices.markAwaited("a", 5);
  expect(sent).toEqual(["commit 5 to a"]);
});

test("sends nothing after drop", async () => {
  notices.send(commit("a", 5));
  notices.drop();
  await clock.advance(5);
  expect(sent).toEqual([]);
});

test("sends a notice that covers many entries immediately", async () => {
  notices.send(append("a", 100));
  notices.send(commit("a", 115));
  expect(sent).toEqual(["append 100 to a"]);
  notices.send(commit("a", 116));
  expect(sent).toEqual(["append 100 to a", "commit 116 to a"]);
  notices.send(commit("a", 117));
  expect(sent).toHaveLength(2); // The threshold counts entries since the last commit index sent.
  await clock.advance(2);
  expect(sent).toEqual(["append 100 to a", "commit 116 to a", "commit 117 to a"]);
});
