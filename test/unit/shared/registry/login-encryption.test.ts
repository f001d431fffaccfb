import { beforeEach, expect, test } from "vitest";

import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { kindOf, makeMember, type RegistryLog } from "#test/support/registry-log.ts";

// The registry treats encrypted database logins as opaque strings.

const encrypted = (text: string) => ({ name: "shop", sealed: `1.key.${text}` });
let log: RegistryLog;

beforeEach(() => {
  log = withReplicaSet(["a", "b", "c"]);
  log.must({ type: "node.update", uuid: "a", user: "shop:clear", repl_user: "copier:clear" });
  log.must({ type: "config.apply" });
  log.must({ type: "login_key.use", id: "key", instead_of: null, as_of: 0 });
});

const asOf = (uuid: string) => versionOf(log.state, "nodes", uuid);
const clearUntil = () => log.state.loginKeys.get("key")?.clearUntil;

test("encrypting a plaintext login does not change the node's version", () => {
  const before = { ...log.state.topicVersions };
  const nodes = [{ uuid: "a", as_of: asOf("a"), user: encrypted("x") }];
  const { changes } = log.apply({ type: "logins.seal", nodes });
  expect(log.state.nodes.get("a")).toMatchObject({ user: encrypted("x"), replUser: "copier:clear" });
  expect(changes.map(({ topic }) => topic)).toEqual(["loginKeys"]);
  expect(log.state.topicVersions).toEqual({ ...before, loginKeys: log.state.index });
  expect(nodes[0]?.as_of).toBe(asOf("a"));
  expect(clearUntil()).toBe(log.state.index);
  // Decoding verifies that the snapshot's content matches the state hash.
  expect(encodeState(decodeState(encodeState(log.state)))).toBe(encodeState(log.state));
});

test("encryption skips logins that changed meanwhile or do not exist", () => {
  const before = asOf("a");
  log.must({ type: "node.update", uuid: "a", sealed_user: encrypted("newer") });
  log.must({ type: "logins.seal", nodes: [{ uuid: "a", as_of: before, user: encrypted("older") }] });
  log.must({ type: "logins.seal", nodes: [{ uuid: "b", as_of: asOf("b"), user: encrypted("x") }] });
  log.must({ type: "logins.seal", nodes: [{ uuid: "unknown", as_of: 0, user: encrypted("x") }] });
  expect(log.state.nodes.get("a")?.user).toEqual(encrypted("newer"));
  expect(log.state.nodes.get("b")).not.toHaveProperty("user");
});

test("encrypts logins in stored configuration versions in place", () => {
  log.must({ type: "logins.seal", version: 2, nodes: [{ uuid: "a", user: encrypted("x") }] });
  log.must({ type: "logins.seal", version: 9, nodes: [{ uuid: "a", user: encrypted("x") }] });
  const version = log.state.configVersions.get(2);
  expect(version?.nodes.map(({ user }) => user)).toEqual([encrypted("x"), undefined, undefined]);
  expect(clearUntil()).toBe(log.state.index - 1);
});

test("replacing the key requires naming the current key", () => {
  expect(kindOf(log.apply({ type: "login_key.use", id: "other", instead_of: null, as_of: 0 }))).toBe(
    "precondition_failed",
  );
  log.must({ type: "login_key.use", id: "other", instead_of: "key", as_of: 0 });
  expect([...log.state.loginKeys.keys()]).toEqual(["other"]);
});

test("a replaced host's logins carry over and record the node they were encrypted for", () => {
  log.must({
    type: "node.register",
    uuid: "uuid-2",
    zone_id: 1,
    uri: "u:1",
    cfg: {},
    sealed_user: encrypted("x"),
  });
  log.must({ type: "member.set_failed", peer: "peer-2", failed: true });
  const member = makeMember(7);
  log.must({ type: "member.add", member, want_uid: 2 });
  expect(log.state.nodes.get("uuid-7")?.user).toEqual({ ...encrypted("x"), node: "uuid-2" });
});
