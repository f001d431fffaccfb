import { afterEach, beforeEach, expect, test } from "vitest";

import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { secretLocation } from "#agent/credentials/database-node-login-encryption.ts";
import { SECRET_BYTES_MAX } from "#shared/model/instance-environment.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { basic } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

const key = LoginKey.generate();
let cluster: ManifestCluster;

const add = async (spec: object) => (await cluster.send("POST", "images", { name: "web", ...spec })).json();
const create = async (spec: object) =>
  cluster.untilSucceeded((await cluster.send("POST", "instances", spec)).json().job);

beforeEach(async () => {
  cluster = await ManifestCluster.start({
    secrets: {
      encrypt: async (secret, what) => key.encrypt(secret, secretLocation(what)),
      open: (text, what) => key.decrypt(text, secretLocation(what)),
    },
  });
});
afterEach(() => cluster[Symbol.asyncDispose]());

test("a changed image is a new version, and an instance stays on its own", async () => {
  expect([await add({ kind: "fake" }), await add({ kind: "fake" })]).toMatchObject([
    { id: "web+1" },
    { id: "web+1" },
  ]);
  await create({ name: "old", image: "web" });
  for (const word of ["two", "three"]) await add({ kind: "fake", command: [word] });
  expect(instanceNamed(cluster.state, "old")?.system).toBe("web+1");
  expect((await cluster.send("DELETE", "images/web")).json().error.message).toContain("it is used by old");
  expect((await cluster.send("DELETE", "images/web?unused=true")).json()).toEqual({ removed: ["web+2"] });
  expect([...cluster.state.images.keys()]).toEqual(["web+1", "web+3"]);
});

test("a removed version's number returns only with its contents, also after the whole image is removed", async () => {
  const release = async (word: string) => (await add({ kind: "fake", command: [word] })).id;
  for (const word of ["one", "two"]) await release(word);
  await cluster.send("DELETE", "images/web+2");
  expect(await release("three")).toBe("web+3");
  await cluster.send("DELETE", "images/web");
  expect([await release("one"), await release("four"), await release("two")]).toEqual([
    "web+1",
    "web+4",
    "web+5",
  ]);
});

test.each([
  [{}, "needs a command"],
  [{ kind: "container", command: ["sh"] }, "needs a file"],
  [{ kind: "vm" }, "needs a file or a kernel"],
  [{ file: "/etc/shadow" }, "only the muster command can read a path"],
  [{ file: { url: "https://example.com/a" } }, "needs the checksum"],
  [{ file: { name: "../up", checksum: "a".repeat(64) } }, "file"],
])("an incomplete or unsafe image is refused: %j", async (spec, message) => {
  expect((await add(spec)).error).toMatchObject({
    code: "bad_request",
    message: expect.stringContaining(message),
  });
});

test("a viewer sees neither a secret, a signed URL nor a variable that looks like a password", async () => {
  await cluster.send("POST", "users", { name: "viewer", password: "a password" });
  const stored = await cluster.send("PUT", "secrets/key", { secret: "hunter2" });
  await add({ file: { url: "https://example.com/a?signature=hunter2", checksum: "a".repeat(64) } });
  await create({ name: "web", image: "dummy+one", env: { KEY: { secret: "key" }, DB_PASSWORD: "hunter2" } });
  const paths = ["secrets", "images", "instances", "instances/web", "jobs/1", "manifest"];
  const seen = await Promise.all(
    paths.map((path) => cluster.send("GET", path, undefined, basic("viewer", "a password"))),
  );
  expect(seen.map(({ statusCode }) => statusCode)).toEqual([200, 200, 200, 200, 200, 403]);
  const texts = [
    stored.body,
    JSON.stringify(cluster.state.secrets.get("key")),
    ...seen.map(({ body }) => body),
  ];
  expect(texts.join()).not.toMatch(new RegExp(`hunter2|${btoa("hunter2")}`));
  expect((await cluster.send("DELETE", "secrets/key")).json().error.message).toContain("it is used by web");
});

test("a secret of the greatest size is stored, and a larger one refused", async () => {
  const set = async (bytes: number) =>
    (await cluster.send("PUT", "secrets/key", { secret: "x".repeat(bytes) })).statusCode;
  expect([await set(SECRET_BYTES_MAX), await set(SECRET_BYTES_MAX + 1)]).toEqual([200, 413]);
});
