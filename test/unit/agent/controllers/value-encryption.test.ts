import { beforeEach, expect, test } from "vitest";

import { ValueEncryption } from "#agent/controllers/value-encryption.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { requiredKeyIds } from "#agent/credentials/database-node-login-encryption.ts";
import { valueCipher } from "#agent/credentials/value-cipher.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { COMMAND_BYTES_MAX } from "#shared/lib/limits.ts";
import { epochMs } from "#shared/lib/time.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";
import { NO_CIPHER, type ValueCipher } from "#shared/model/workload-values.ts";
import { ruleAt, type Command } from "#shared/registry/command-catalog.ts";
import { loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";
import { ownsProfile } from "#shared/registry/queries/reconciled-groups.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { clusterWith, openLogins, plan } from "#test/support/instances/planned-clusters.ts";
import type { Manifest } from "#shared/contract/manifest.ts";

const valuesFor = (name: string) => ({
  image: "box",
  env: { APP_KEY: `planted ${name} variable`, CERT: { secret: "cert" } },
  files: { "/a": { text: `planted ${name} file` }, "/b": { base64: "planted+" } },
  params: { salt: `planted ${name} parameter` },
});
const manifestOf = (release: string) => ({
  instances: { db: valuesFor("instance") },
  scaling_groups: { web: { ...valuesFor(release), size: 2 } },
  tasks: { nightly: valuesFor("task") },
});
const MANIFEST = manifestOf("second");

const [first, second] = [LoginKey.generate(), LoginKey.generate()];
let held: Map<string, LoginKey>;
const cipherFor = (id: string) =>
  valueCipher({ active: () => held.get(id) ?? null, byId: (one) => held.get(one) });
beforeEach(() => void (held = new Map([first, second].map((key) => [key.id, key]))));

const apply = (view: ClusterView, manifest: object, cipher: ValueCipher) =>
  plan(view, manifest, false, epochMs(0), cipher);

/** A cluster whose group has had two releases. */
function clusterUnder(cipher: ValueCipher): ClusterView {
  const { view } = apply(apply(clusterWith(), manifestOf("first"), cipher).view, MANIFEST, cipher);
  reduce(view, { type: "login_key.use", id: first.id, instead_of: null, as_of: 0 });
  return view;
}

function reduce({ registry }: ClusterView, command: Command): void {
  const state = registry as RegistryState;
  const entry = { index: (state.index += 1), at: epochMs(0), by: "agent" };
  expect(ruleAt(state, command.type)?.reduce(state, command, entry)).toMatchObject({ ok: true });
}

/** Runs the leader's part until it has nothing to do, and returns its commands. */
function encryptAll(view: ClusterView, { id }: LoginKey): Command[] {
  const [controller, commands] = [new ValueEncryption(), [] as Command[]];
  for (let next; (next = controller.next(view.registry, { held, cipherFor }, id));) {
    expect(commands.push(next)).toBeLessThan(20);
    reduce(view, next);
  }
  return commands;
}

const exported = (view: ClusterView, cipher: ValueCipher, showsSecrets = true) =>
  exportManifest(view, { showsSecrets, openLogins, cipher }).manifest as Manifest;

test("a manifest's values enter neither the registry, nor the job, nor the plan in clear text", () => {
  const draft = apply(clusterUnder(cipherFor(first.id)), manifestOf("third"), cipherFor(first.id));
  expect(draft.changes[0]?.fields.map(({ field }) => field)).toEqual([
    "env.APP_KEY",
    "params.salt",
    "files./a",
  ]);
  expect(JSON.stringify([encodeState(draft.state), draft.stages, draft.changes])).not.toContain("planted");
  expect(encryptAll(draft.view, first)).toEqual([]);
});

test("values in clear text are encrypted in every record, and keep their meaning", () => {
  const view = clusterUnder(NO_CIPHER);
  const before = exported(view, NO_CIPHER);
  expect(encodeState(view.registry)).toContain("planted first variable");
  expect(JSON.stringify(encryptAll(view, first))).not.toContain("planted");
  expect(encodeState(view.registry)).not.toContain("planted");
  expect(loginKeyOf(view.registry)?.clearUntil).toBe(view.registry.index);
  expect(exported(view, cipherFor(first.id))).toEqual(before);
  for (const group of view.registry.scalingGroups.values())
    expect(ownsProfile(view.registry, group)).toBe(true);
});

test.each([
  ["in clear text", () => NO_CIPHER],
  ["under a former key", () => cipherFor(first.id)],
])("values %s cause no release, before or after they get the active key", (_name, former) => {
  const view = clusterUnder(former());
  const cipher = cipherFor(second.id);
  expect(apply(view, MANIFEST, cipher).changes).toEqual([]);
  encryptAll(view, second);
  held.delete(first.id);
  expect(apply(view, MANIFEST, cipher).changes).toEqual([]);
  expect(apply(view, exported(view, cipher, false), cipher).changes).toEqual([]);
  const resized = apply(
    view,
    { scaling_groups: { web: { ...MANIFEST.scaling_groups.web, size: 3 } } },
    cipher,
  );
  expect(resized.state.releases.size).toBe(view.registry.releases.size);
});

test("values whose key is lost stay as they are, and a manifest replaces them", () => {
  const view = clusterUnder(cipherFor(first.id));
  held.delete(first.id);
  expect(encryptAll(view, second)).toEqual([]);
  expect(requiredKeyIds(view.registry)).toContain(first.id);
  const cipher = cipherFor(second.id);
  expect(exported(view, cipher).instances?.["db"]?.env).toMatchObject({ APP_KEY: "********" });
  expect(exported(apply(view, MANIFEST, cipher).view, cipher).instances?.["db"]).toMatchObject(
    valuesFor("instance"),
  );
});

test("a ciphertext that a user copies into a workload is not decrypted for it", () => {
  const cipher = cipherFor(first.id);
  const params = { stolen: cipher.encrypt("planted") };
  const { state } = apply(clusterWith(), { instances: { thief: { image: "app", params } } }, cipher);
  expect([...state.instances.values()].map((one) => cipher.decrypt(one.params["stolen"] ?? ""))).toEqual([
    params.stolen,
  ]);
});

test("the largest values are accepted, and encrypted in commands that fit the log", () => {
  const env = Object.fromEntries(Array.from({ length: 23 }, (_, at) => [`V${at}`, "v".repeat(4096)]));
  const large = {
    image: "box",
    env,
    files: { "/a": { text: "f".repeat(48 * 1024 - 20) } },
    before_release: ["x"],
  };
  const manifest = { instances: { db: large }, scaling_groups: { web: { ...large, size: 3 } } };
  expect(apply(clusterWith(), manifest, cipherFor(first.id)).state.instances.size).toBeGreaterThan(3);
  const view = clusterWith(manifest);
  const sizes = encryptAll(view, first).map((command) => JSON.stringify(command).length);
  expect(Math.max(...sizes)).toBeLessThan(COMMAND_BYTES_MAX / 2);
  expect(encodeState(view.registry)).not.toMatch(/v{99}|f{99}/);
});
