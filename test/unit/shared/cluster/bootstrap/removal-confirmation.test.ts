import { expect, test } from "vitest";

import {
  isRemoved,
  findNewerIncarnation,
  type MembershipResponse,
} from "#shared/cluster/bootstrap/removal-confirmation.ts";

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
  ["nobody answers", "abc", [], false],
  ["the only other member says so", "a", [removedResponse("a")], true],
  ["of two others one says so, the other is silent", "ab", [removedResponse("a")], false],
  ["of two others both say so", "ab", [removedResponse("a"), removedResponse("b")], true],
  ["of two others one says no", "ab", [removedResponse("a"), notRemovedResponse("b")], false],
  ["two of four, the others are silent", "abcd", [removedResponse("a"), removedResponse("b")], true],
  [
    "two say so, two do not",
    "abcd",
    [removedResponse("a"), removedResponse("b"), notRemovedResponse("c"), notRemovedResponse("d")],
    false,
  ],
  [
    "three say so, one does not",
    "abcd",
    [removedResponse("a"), removedResponse("b"), removedResponse("c"), notRemovedResponse("d")],
    true,
  ],
  ["one says so twice", "abc", [removedResponse("a"), removedResponse("a")], false],
  ["strangers say so", "abc", [removedResponse("a"), removedResponse("x"), removedResponse("y")], false],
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
    "a removal from before what it has seen of itself",
    "ab",
    [removedResponse("a"), removedResponse("b", { removedAt: 100 })],
    false,
  ],
  ["in a cluster of one nobody can", "", [removedResponse("a")], false],
])("isRemoved: %s", (_what, others, responses, expected) => {
  expect(isRemoved(own(others), responses)).toBe(expected);
});

test.each<[string, string, MembershipResponse[], boolean]>([
  ["one says so, nobody else answers", "abc", [removedResponse("a")], true],
  ["one says so, another one says no", "abc", [removedResponse("a"), notRemovedResponse("b")], false],
  ["nobody answers", "abc", [], false],
  ["a stranger says so", "abc", [removedResponse("x")], false],
])("after a minute without the cluster: %s", (_what, others, responses, expected) => {
  expect(isRemoved(own(others, 60_000), responses)).toBe(expected);
  expect(isRemoved(own(others, 59_999), responses)).toBe(false);
});

test.each<[string, string, MembershipResponse[], string | null]>([
  ["nobody answers", "ab", [], null],
  ["members of this incarnation", "ab", [removedResponse("a"), notRemovedResponse("b")], null],
  [
    "one member of a later one, though others are of this",
    "abc",
    [notRemovedResponse("a"), removedResponse("b", { incarnation: 3 })],
    "b 3",
  ],
  [
    "several: the latest",
    "ab",
    [removedResponse("a", { incarnation: 3 }), removedResponse("b", { incarnation: 4 })],
    "b 4",
  ],
  ["an earlier one", "ab", [removedResponse("a", { incarnation: 1 })], null],
  ["a stranger", "ab", [removedResponse("x", { incarnation: 3 })], null],
  ["another cluster", "ab", [removedResponse("a", { clusterId: "other", incarnation: 3 })], null],
])("detects a later incarnation: %s", (_what, others, responses, expected) => {
  const by = findNewerIncarnation(own(others), responses);
  expect(by === null ? null : `${by.peer} ${by.incarnation}`).toBe(expected);
});
