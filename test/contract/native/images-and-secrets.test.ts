import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { secretCommands } from "#agent/cli/configuration/secrets.ts";
import { imageCommands } from "#agent/cli/images/images.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { secretLocation } from "#agent/credentials/database-node-login-encryption.ts";
import { SECRET_BYTES_MAX } from "#shared/model/instance-environment.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, basic } from "#test/support/fakes/fake-api.ts";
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

/** Rolls out two releases of the group `web`, of which only the first has the secret `old`. */
async function releaseTwice(): Promise<void> {
  await cluster.send("PUT", "secrets/old", { secret: "value" });
  for (const [word, env] of [
    ["one", { KEY: { secret: "old" } }],
    ["two", {}],
  ] as const)
    await cluster.apply({
      images: { web: { kind: "fake", command: [word] } },
      scaling_groups: { web: { image: "web", size: 1, env, update: { min_healthy_s: 0 } } },
    });
}
const removeUnused = async () => (await cluster.send("DELETE", "images/web?unused=true")).json().removed;
const rollBack = () => cluster.send("POST", "elastic-clusters/web/rollback");

test("a cleanup keeps the version that a rollback needs, until the group is deleted", async () => {
  await releaseTwice();
  expect((await cluster.send("GET", "images")).json().images).toMatchObject([
    { id: "web+1", used_by: [], needed_by: [{ kind: "rollback", name: "web" }] },
    { id: "web+2", used_by: ["web"], needed_by: [] },
  ]);
  expect(await removeUnused()).toEqual([]);
  await cluster.untilSucceeded((await rollBack()).json().job);
  await cluster.untilSucceeded((await cluster.send("DELETE", "elastic-clusters/web")).json().job);
  expect(await removeUnused()).toEqual(["web+1"]);
});

test("--prune keeps the versions that rollbacks need, and says so", async () => {
  await releaseTwice();
  const manifest = {
    images: { shop: { kind: "fake" } },
    scaling_groups: { web: { image: "shop", size: 1, update: { min_healthy_s: 0 } } },
  };
  const { notes } = (await cluster.send("POST", "manifest/diff", { manifest, prune: true })).json();
  expect(notes).toContain(
    "Image web+2 is kept for the rollback of web; `muster images remove web+2` deletes it.",
  );
  await cluster.apply(manifest, { prune: true });
  expect([...cluster.state.images.keys()]).toEqual(["web+1", "web+2", "shop+1"]);
  await cluster.apply({ images: {}, scaling_groups: {} }, { prune: true });
  expect(cluster.state.images.size).toBe(0);
});

test.each([
  ["images", "web+1", imageCommands],
  ["secrets", "old", secretCommands],
])("%s remove %s warns that it breaks the rollback, which is then refused", async (noun, name, commands) => {
  await releaseTwice();
  await using cli = await CliRunner.start(cluster.api, commands);
  expect(await cli.run(noun)).toContain("the rollback of web");
  using warnings = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  await cli.run(noun, "remove", name);
  expect(warnings.mock.calls.join()).toMatch(/warning: .* That breaks the rollback of web\./);
  expect((await rollBack()).json().error.message).toContain(`${name}, which was removed`);
});

test("a cleanup keeps the versions of a Senlin profile, an unfinished job and an export", async () => {
  for (const word of ["one", "two", "three", "four", "five"]) await add({ kind: "fake", command: [word] });
  await create({ name: "gone", image: "web+4" });
  await cluster.untilSucceeded(
    (await cluster.send("POST", "instances/gone/export", { to: "node2" })).json().job,
  );
  await cluster.untilSucceeded((await cluster.send("DELETE", "instances/gone")).json().job);
  const properties = { system: "web+1", params: { system: "web+3" }, env: { system: "web+3" } };
  const profile = { name: "spare", spec: { type: "muster.instance", version: "1.0", properties } };
  await cluster.api.app.inject({ method: "POST", url: "/v1/profiles", headers: ADMIN, payload: { profile } });
  await cluster.api.app.inject({
    method: "POST",
    url: "/2/filters",
    headers: ADMIN,
    payload: { priority: 0, predicates: [], action: "PAUSE" },
  });
  const { job } = (await cluster.send("POST", "instances", { name: "late", image: "web+2" })).json();
  expect(await removeUnused()).toEqual(["web+3"]);
  expect((await cluster.send("DELETE", "dry-run/muster/v1/images/web")).json().losses).toMatchObject([
    { text: expect.stringContaining("That breaks profile spare.") },
    { text: expect.stringContaining(`That breaks job ${job}.`) },
    { text: expect.stringContaining("That breaks the export of gone.") },
    { text: expect.not.stringContaining("breaks") },
  ]);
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
