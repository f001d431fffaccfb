import { expect, test } from "vitest";

import {
  isRemoved,
  findNewerIncarnation,
  type MembershipResponse,
} from "#shared/cluster/bootstrap/offline-removal-evidence.ts";

const own = (others: string, lostForMs = 0) => ({
  clusterId: "c",
  incarnation: 2,
  others: new Set(others.split("")),
  index: 100,
  lostForMs,
});

const removedResponse = (peer: string, more: Partial<MembershipResponse> = {}): MembershipResponse => ({
  peer,
  clusterId: "c",
  incarnation: 2,
  removedAt: 101,
  ...more,
});

const notRemovedResponse = (peer: string): MembershipResponse => removedResponse(peer, { removedAt: null });

test.each<[string, string, MembershipResponse[], boolean]>([
  ["no responses", "abc", [], false],
  ["the only other member confirms", "a", [removedResponse("a")], true],
  ["one of two confirms, one is unresponsive", "ab", [removedResponse("a")], false],
  ["two of two confirm", "ab", [removedResponse("a"), removedResponse("b")], true],
  ["one confirms, one denies", "ab", [removedResponse("a"), notRemovedResponse("b")], false],
  ["two confirm, two are unresponsive", "abcd", [removedResponse("a"), removedResponse("b")], true],
  [
    "two confirm, two deny",
    "abcd",
    [removedResponse("a"), removedResponse("b"), notRemovedResponse("c"), notRemovedResponse("d")],
    false,
  ],
  [
    "three confirm, one denies",
    "abcd",
    [removedResponse("a"), removedResponse("b"), removedResponse("c"), notRemovedResponse("d")],
    true,
  ],
  ["one confirms twice", "abc", [removedResponse("a"), removedResponse("a")], false],
  ["non-members confirm", "abc", [removedResponse("a"), removedResponse("x"), removedResponse("y")], false],
  [
    "members of another cluster",
    "ab",
    [removedResponse("a"), removedResponse("b", { clusterId: "other" })],
    false,
  ],
  [
    "members of another incarnation",
    "ab",
    [removedResponse("a"), removedResponse("b", { incarnation: 3 })],
    false,
  ],
  [
    "a removal that predates the local state",
    "ab",
    [removedResponse("a"), removedResponse("b", { removedAt: 100 })],
    false,
  ],
  ["a single-member cluster", "", [removedResponse("a")], false],
])("isRemoved: %s", (_what, others, responses, expected) => {
  expect(isRemoved(own(others), responses)).toBe(expected);
});

test.each<[string, string, MembershipResponse[], boolean]>([
  ["the only response confirms", "abc", [removedResponse("a")], true],
  ["one confirms, one denies", "abc", [removedResponse("a"), notRemovedResponse("b")], false],
  ["no responses", "abc", [], false],
  ["a non-member confirms", "abc", [removedResponse("x")], false],
])("after a minute without the cluster: %s", (_what, others, responses, expected) => {
  expect(isRemoved(own(others, 60_000), responses)).toBe(expected);
  expect(isRemoved(own(others, 59_999), responses)).toBe(false);
});

test.each<[string, string, MembershipResponse[], string | null]>([
  ["no responses", "ab", [], null],
  ["members of this incarnation", "ab", [removedResponse("a"), notRemovedResponse("b")], null],
  [
    "only one member has a later incarnation",
    "abc",
    [notRemovedResponse("a"), removedResponse("b", { incarnation: 3 })],
    "b 3",
  ],
  [
    "the latest of several",
    "ab",
    [removedResponse("a", { incarnation: 3 }), removedResponse("b", { incarnation: 4 })],
    "b 4",
  ],
  ["an earlier incarnation", "ab", [removedResponse("a", { incarnation: 1 })], null],
  ["a non-member", "ab", [removedResponse("x", { incarnation: 3 })], null],
  ["another cluster", "ab", [removedResponse("a", { clusterId: "other", incarnation: 3 })], null],
])("detects a later incarnation: %s", (_what, others, responses, expected) => {
  const by = findNewerIncarnation(own(others), responses);
  expect(by === null ? null : `${by.peer} ${by.incarnation}`).toBe(expected);
});
