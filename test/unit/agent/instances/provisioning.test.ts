import { expect, test } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { deliveryOf } from "#agent/instances/drivers/delivered-secrets.ts";
import { EnvironmentResolver } from "#agent/instances/environment-resolver.ts";
import { provisioningOf } from "#agent/instances/provisioning.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";
import type { Environment } from "#shared/model/instance-environment.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";
import { ENCRYPTED_PREFIX, encryptValues } from "#shared/model/workload-values.ts";
import { isHostDelay } from "#agent/lib/host-delay.ts";

const VALUES = { text: "line one\nline two", binary: "\0\u00FF", large: "x".repeat(50_000) };
const secrets = new Map(Object.entries(VALUES).map(([name, value]) => [name, { ciphertext: btoa(value) }]));
const state = {
  secrets,
  groupNodes: new Map(),
  profiles: new Map(),
  members: new Map([["moved", { addrIndex: 9 }]]),
  images: new Map([["web+1", { definition: {} }]]),
} as unknown as RegistryState;
const registry = { state, readBarrier: () => expect.unreachable() };
const environment = new EnvironmentResolver({
  registry,
  secrets: { open: (ciphertext) => ciphertext },
  openLogins: () => expect.unreachable(),
  proxyAddress: () => "10.0.0.1",
  ownAddress: () => "10.0.0.1",
  clock: new SystemClock(),
});

function provisioning(isAllowed: boolean) {
  const host = {
    exposureOf: async () => null,
    drivers: { process: { recordDelivery: () => expect.unreachable() } },
    systems: [{ name: "own", kind: "process" as const }],
    registryImages: isAllowed ? [] : undefined,
  };
  return provisioningOf({ registry, environment, cipher: TEST_CIPHER }, host);
}

function provide(image: string, env: Environment, isAllowed: boolean, command: string[] = []) {
  return provisioning(isAllowed).provide(
    { uuid: "i", system: image, kind: "process", env, command, nics: [] as Instance["nics"] } as Instance,
    new AbortController().signal,
  );
}

test.each([
  ["web+1", {}],
  ["own", { LD_PRELOAD: "/tmp/a.so" }],
])("code that an API user chose needs root's opt-in and isolation: %s %j", async (image, env) => {
  await expect(provide(image, env, false)).rejects.toThrow("as root, create /etc/muster/allow-images");
  expect(await provide(image, env, true)).toMatchObject({ needsIsolation: true });
});

test("after its host's address has changed, only a program with private ports has to restart", () => {
  const instance = { host: "moved", kind: "process", nics: [] as Instance["nics"] } as Instance;
  const status = { state: "up", run: 1, memory: 1, vcpus: 1, delivery: deliveryOf([], 8) } as const;
  const { usesFormerAddress } = provisioning(true);
  expect(usesFormerAddress(instance, status)).toBe(true);
  expect(usesFormerAddress(instance, { ...status, missingDefaults: ["private_ports"] })).toBe(false);
});

test("a host never runs its own image with another command", async () => {
  await expect(provide("own", {}, true, ["sh"])).rejects.toThrow("its command cannot be replaced");
  expect(await provide("web+1", {}, true, ["sh"])).toMatchObject({ needsIsolation: true });
});

test("a host's own image gets secrets under the parameter prefix without an opt-in", async () => {
  expect(
    await provide("own", { OSP_A: { secret: "text" }, OSP_B: { secret_file: "binary" } }, false),
  ).toMatchObject({
    environment: { OSP_A: VALUES.text },
    secretFiles: { OSP_B: btoa(VALUES.binary) },
    delivery: expect.anything(),
    needsIsolation: false,
  });
});

test.each([
  [{ A: { secret: "binary" } }, "can only be delivered with secret_file"],
  [{ A: { secret: "gone" } }, "the secret gone does not exist"],
  [{ A: { secret: "large" }, B: { secret: "large" } }, "exceed 96 KiB"],
])("an instance does not start with %j", async (env, message) => {
  await expect(provide("own", env, true)).rejects.toThrow(message);
});

test("each line of a secret is masked in output, and output is withheld if a secret is unreadable", () => {
  expect(environment.redact({ A: { secret_file: "text" } }, "bad key: line two")).toBe(`bad key: ${MASK}`);
  expect(environment.redact({ A: { secret: "gone" } }, "anything")).toBe("");
});

test("the passwords in an instance's variables, parameters and command are masked in its output", () => {
  const env = { URL: "postgres://shop:ab/cd@db/shop", COOKIE_SECURE: "true" };
  const instance = { env, params: { api_token: "hunter2" }, command: ["app", "--password", "sesame"] };
  expect(provisioning(true).redact(instance, `${env.URL} refused hunter2 and sesame: true.`)).toBe(
    `${MASK} refused ${MASK} and ${MASK}: true.`,
  );
});

test("a value that an instance was started with stays masked after the secret is replaced", () => {
  const env = { A: { secret: "rotated" } };
  secrets.set("rotated", { ciphertext: btoa("former") });
  environment.resolve(env);
  secrets.set("rotated", { ciphertext: btoa("current") });
  expect(environment.redact(env, "former was refused")).toBe(`${MASK} was refused`);
});

test.each([
  ["begins inside a secret", "cdefgh-1234 was refused", `${MASK} was refused`],
  ["begins inside a character of a secret", "\uFFFDbcdefgh-1234 was refused", `${MASK} was refused`],
  ["ends inside a secret", "using äbcdef\n", `using ${MASK}`],
  ["lies inside a secret", "cdefgh-12\n", MASK],
  ["has overlapping secrets", "use äbcdefgh-1234-wxyz now", `use ${MASK} now`],
  ["only resembles a secret", "cdefgh is not äbcdX", "cdefgh is not äbcdX"],
])("masks output that %s", (_, output, expected) => {
  secrets.set("cut", { ciphertext: Buffer.from("äbcdefgh-1234\n1234-wxyz").toString("base64") });
  expect(environment.redact({ A: { secret: "cut" } }, output)).toBe(expected);
});

test("an instance gets its values in clear text, and they are masked in its output under any name", async () => {
  const values = { env: { A: "first" }, params: { b: "second" }, files: { "/c": { text: "one\nthird" } } };
  const stored = {
    uuid: "i",
    system: "web+1",
    kind: "process",
    nics: [],
    ...encryptValues(values, TEST_CIPHER),
  };
  const instance = stored as unknown as Instance;
  expect(await provisioning(true).provide(instance, new AbortController().signal)).toMatchObject({
    environment: values.env,
    params: values.params,
    mountedFiles: { "/c": btoa("one\nthird") },
  });
  expect(provisioning(true).redact(instance, "first, second, third.")).toBe(`${MASK}, ${MASK}, ${MASK}.`);
});

test("an instance does not start with a value whose key its host lacks", async () => {
  await expect(provide("own", { OSP_A: `${ENCRYPTED_PREFIX}1.lost.data` }, true)).rejects.toThrow(
    "this host lacks the key of env.OSP_A",
  );
});

test("a missing key is the host's delay, not the instance's failure", async () => {
  const starting = provide("own", { OSP_A: `${ENCRYPTED_PREFIX}1.lost.data` }, true);
  await expect(starting).rejects.toSatisfy(isHostDelay);
});
