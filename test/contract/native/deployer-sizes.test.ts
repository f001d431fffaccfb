import { afterEach, expect, test } from "vitest";

import { CLUSTER_SCOPE } from "#shared/registry/queries/settings.ts";
import { basic } from "#test/support/fakes/fake-api.ts";
import { IMAGES_AND_SECRETS_STUB } from "#test/support/fakes/images-and-secrets-stub.ts";
import {
  CI,
  container,
  postAsCi,
  startTeam,
  TEAM,
  teamWith,
} from "#test/support/instances/deployer-cluster.ts";
import type { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";
import { taskNamed } from "#shared/registry/queries/tasks.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";

let cluster: ManifestCluster;
afterEach(() => cluster[Symbol.asyncDispose]());

const GIB = 2 ** 30;
const SECTIONS = { web: "scaling_groups", worker: "instances", mail: "tasks" } as const;
const apply = (manifest: object) => postAsCi(cluster, "manifest/apply?force=true", { manifest });
const web = (fields: object, base: object = TEAM) => teamWith("scaling_groups", "web", fields, base);
const beyond = (limit: string, field: string) =>
  expect.stringMatching(new RegExp(`${limit}: only an administrator can raise that limit, with .*${field}`));

test.each(Object.entries(SECTIONS))(
  "%s shrinks and returns, but gets no more memory or CPUs",
  async (name, section) => {
    const sized = (memory: number, vcpus: number) => teamWith(section, name, { memory, vcpus });
    cluster = await startTeam(sized(256, 0.5));
    expect(await apply(sized(64, 0.25))).toBe("done");
    expect(await apply(sized(257, 0.5))).toEqual(beyond("more than 256.0 MiB of memory", "memory"));
    // Without a reservation, it may use a whole CPU.
    for (const vcpus of [1, 0])
      expect(await apply(sized(256, vcpus))).toEqual(beyond("more CPUs than 0.5", "vcpus"));
    expect(await apply(sized(200, 0.5))).toBe("done");
    await cluster.apply(teamWith(section, name, { command: ["other"] }, sized(200, 0.5)));
    expect(await apply(sized(256, 0.5))).toBe("done");

    await cluster.apply(sized(128, 0.5));
    expect(await apply(sized(129, 0.5))).toEqual(beyond("more than 128.0 MiB of memory", "memory"));
  },
);

test("a group grows only up to its size or its max, also after an operator has shrunk it", async () => {
  cluster = await startTeam({ ...web({ size: 2 }), users: { ...TEAM.users, otto: { role: "operator" } } });
  await cluster.send("PATCH", "users/otto", { password: "operates" });
  const resized = await cluster.send(
    "POST",
    "elastic-clusters/web/resize",
    { size: 0 },
    basic("otto", "operates"),
  );
  await cluster.untilSucceeded(resized.json().job);
  expect(await apply(web({ size: 3 }))).toEqual(beyond("more instances than 2", "max"));
  expect(await apply(web({ size: 2 }))).toBe("done");
  expect(await apply(web({ size: 2, update: { batch: 2 } }))).toEqual(
    beyond("during a rollout than 1", "update"),
  );
  await cluster.apply(web({ size: 2, max: 3 }));
  expect(await apply(web({ size: 3, max: 3 }))).toBe("done");
});

test("no rollback, surge, before_release or slow stop takes more than was given", async () => {
  cluster = await startTeam(web({ memory: 256, update: { surge: false } }));
  const given = web({ memory: 128, update: { surge: false } });
  await cluster.apply(given);
  const memory = beyond("more than 128.0 MiB of memory", "memory");
  expect(await postAsCi(cluster, "elastic-clusters/web/rollback", {})).toEqual(memory);
  expect(await apply(web({ memory: 256, before_release: ["x"] }, given))).toEqual(memory);
  expect(await apply(web({ update: { surge: true } }, given))).toEqual(beyond("rollout than 0", "update"));
  expect(await apply(teamWith("tasks", "mail", { stop_timeout_s: 3600 }, given))).toEqual(
    beyond("20 s to stop", "stop_timeout_s"),
  );
});

test("a deployer runs as many commands at once as its group may have instances, or two", async () => {
  cluster = await startTeam();
  const run = async (login?: typeof CI) =>
    (await cluster.send("POST", "elastic-clusters/web/runs", undefined, login)).json().error?.message;
  expect([await run(), await run(CI), await run(CI), await run(CI), await run()]).toEqual([
    undefined,
    undefined,
    undefined,
    beyond("at once in scaling group web than 2", "size"),
    undefined,
  ]);
});

test("a deployer cannot pile up runs that are slow to stop", async () => {
  cluster = await startTeam();
  const worker = instanceNamed(cluster.state, "worker") ?? expect.unreachable();
  const of = { kind: "task", id: taskNamed(cluster.state, "mail")?.id ?? "", name: "mail" } as const;
  for (const uuid of ["a", "b"])
    cluster.state.instances.set(uuid, {
      ...worker,
      uuid,
      name: uuid,
      deleting: true,
      owner: { kind: "run", of },
    });
  expect(await postAsCi(cluster, "tasks/mail/runs")).toContain("while 2 others are stopping");
});

/** Starts the team's cluster, whose hosts have each file that is uploaded or `stored`. */
async function startWithFiles(stored: Map<string, number>): Promise<void> {
  const imageFiles = {
    ...IMAGES_AND_SECRETS_STUB.imageFiles,
    exists: async () => true,
    write: async (checksum: string, { size }: { size: number }) => stored.set(checksum, size).has(checksum),
    read: async (checksum: string) => ({ size: stored.get(checksum) ?? 0, offset: 0, data: "" }),
  };
  cluster = await startTeam(TEAM, { imageFiles });
}
const SPACE = beyond("24.0 GiB of images, which is more than 20.0 GiB", "deployer_images_mb");

test("a deployer's image versions take no more than its space, which an administrator can raise", async () => {
  await startWithFiles(new Map(["a", "c", "d"].map((content) => [content.repeat(64), 12 * GIB])));
  const release = (content: string) => apply(teamWith("images", "shop", container(content)));
  expect([await release("c"), await release("d")]).toEqual(["done", SPACE]);
  const changes = [{ scope: CLUSTER_SCOPE, key: "deployer_images_mb", value: 30_000 }];
  await cluster.api.registry.submit({ type: "settings.change", changes }, { by: "admin" });
  expect(await release("d")).toBe("done");
});

test("a deployer's uploads count toward its space for an hour, even if no image names them", async () => {
  await startWithFiles(new Map());
  const upload = async (content: string, login?: typeof CI) => {
    const chunk = { size: 12 * GIB, offset: 0, data: "" };
    return (await cluster.send("PUT", `image-files/${content.repeat(64)}`, chunk, login)).json().error
      ?.message;
  };
  expect([await upload("c", CI), await upload("c", CI), await upload("d", CI), await upload("e")]).toEqual([
    undefined,
    undefined,
    SPACE,
    undefined,
  ]);
  await cluster.api.clock.advance(3_600_001);
  expect(await upload("d", CI)).toBeUndefined();
});
