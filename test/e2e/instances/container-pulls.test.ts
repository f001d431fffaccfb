import { once } from "node:events";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import type { ImageList } from "#shared/contract/images-and-secrets.ts";
import {
  formCluster,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { makeOciLayout, OCI_SKIP_REASON, startRegistry } from "#test/support/instances/oci-images.ts";

// Tests how the CLI pulls images from a real registry into a cluster. test/package/systemd/ runs such images.

/** Forwards to a registry with its login, but refuses the first requests for manifests with 429. */
async function startRateLimit(registry: string, refusals: number) {
  let requests = 0;
  const server = createServer(({ url = "", method, headers }, response) => {
    if (url.includes("/manifests/") && (requests += 1) <= refusals)
      return void response.writeHead(429, { "Retry-After": "0" }).end();
    request(`http://${registry}${url}`, { method, headers, auth: "ci:s3cret" }, (reply) =>
      reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers)),
    ).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    shop: `docker://127.0.0.1:${(server.address() as AddressInfo).port}/team/shop`,
    requests: () => requests,
    [Symbol.asyncDispose]: () => server[Symbol.asyncDispose](),
  };
}

describe.skipIf(OCI_SKIP_REASON !== null)(OCI_SKIP_REASON ?? "pulled images", () => {
  const stack = new AsyncDisposableStack();
  let agent: AgentProcess;
  let root: string;
  let shop: string;

  const typed = (script: string) =>
    runShellOn(agent, `export REGISTRY_AUTH_FILE=$PWD/auth.json PATH=$PWD/bin:$PATH; ${script}`, root);
  const push = (tag: string, flags = "") =>
    typed(`skopeo copy --quiet --dest-tls-verify=false ${flags} oci:layout:${tag} ${shop}:${tag}`);
  const versionsOf = async (name: string) =>
    ((await agent.get("/muster/v1/images")).json as unknown as ImageList).images.filter(
      (one) => one.name === name,
    );
  const storedFiles = async () => (await typed(`ls ${agent.dir}/image-files`)).trim().split("\n");
  /** Runs a script while the registry cannot deliver these blobs. */
  const without = (blobs: readonly string[], script: string) => {
    const paths = blobs.map((one) => `registry/docker/registry/v2/blobs/sha256/${one.slice(0, 2)}/${one}`);
    return typed(`set -- ${paths.join(" ")}; for path; do mv $path $path.gone; done
      trap 'for path; do mv $path.gone $path; done' EXIT; ${script}`);
  };

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    ({ root } = fleet);
    makeOciLayout(root);
    const { address } = stack.use(await startRegistry(root));
    shop = `docker://${address}/team/shop`;
    agent = await fleet.add();
    await agent.start();
    await formCluster([agent]);
    await expect(typed(`muster images add shop --file ${shop}:1`)).rejects.toThrow(
      /cannot be pulled.*skopeo login/,
    );
    await typed(`echo s3cret | skopeo login --tls-verify=false --username ci --password-stdin ${address}
      echo changed >note; umoci insert --image layout:1 --tag 2 note /note
      umoci config --image layout:2 --config.volume /data`);
    await push("1", "--format v2s2");
    await push("2", "--format v2s2");
    await typed(`muster images add shop --file ${shop}:1`);
  });
  afterAll(() => stack.disposeAsync());

  test("an image is named by its digest, and an unchanged one downloads nothing, however it is named", async () => {
    const digest = (await typed(`skopeo inspect --tls-verify=false --format {{.Digest}} ${shop}:1`)).trim();
    const [first] = await versionsOf("shop");
    expect(first).toMatchObject({ kind: "container", file: { name: `shop:1@${digest}` } });
    const names = [":1", `@${digest}`, `:other@${digest}`].map(
      (suffix) => `muster images add shop --file ${shop}${suffix}`,
    );
    expect(await without(first?.blobs?.slice(1) ?? [], names.join("\n"))).toBe(
      "image shop is at version 1\n".repeat(3),
    );
    await expect(typed(`muster images add shop --file ${shop}:3`)).rejects.toThrow("manifest unknown");
  });

  test("a digest that the cluster has needs no registry, and a tag outlasts a rate limit", async () => {
    // skopeo itself gives up after five attempts.
    await using limited = await startRateLimit(new URL(shop).host, 6);
    const [, digest] = (await versionsOf("shop"))[0]?.file?.name.split("@") ?? [];
    const apply = (file: string) =>
      typed(`echo 'images: {shop: {file: "${file}"}}' | muster apply -f - 2>&1`);
    expect([await apply(`${limited.shop}@${digest}`), limited.requests()]).toEqual([
      "nothing to change\n",
      0,
    ]);
    expect(await apply(`${limited.shop}:1`)).toMatch(
      /limits requests; trying again in 1 s\nnothing to change/,
    );
  });

  test("a changed image downloads and stores only its manifest, its configuration and the changed layer", async () => {
    const [before, [first]] = [await storedFiles(), await versionsOf("shop")];
    await without(first?.blobs?.slice(1) ?? [], `muster images add shop --file ${shop}:2`);
    expect(await storedFiles()).toHaveLength(before.length + 3);
    expect((await versionsOf("shop"))[1]).toMatchObject({
      volumes: ["/data"],
      architecture: expect.any(String),
    });
  });

  test("a lost layer is uploaded again", async () => {
    const [before, [first]] = [await storedFiles(), await versionsOf("shop")];
    await typed(`rm ${agent.dir}/image-files/${first?.blobs?.at(-1)}; muster images upload ${shop}:1`);
    expect(await storedFiles()).toEqual(before);
  });

  test("a manifest pulls what its workloads name, and neither a second apply nor an export changes anything", async () => {
    const groups = `scaling_groups: {a: {image: "${shop}:1", size: 0}, b: {image: "${shop}:2", size: 0}}`;
    expect(await typed(`echo '${groups}' | muster apply -f - --prune`)).toMatch(
      /image oci.shop\+1[^]*image oci.shop\+2/,
    );
    expect(await versionsOf("shop")).toHaveLength(2);
    expect(await typed(`echo '${groups}' | muster apply -f -`)).toContain("nothing to change");
    expect(await typed("muster export --files files >all.yaml; muster apply -f all.yaml")).toContain(
      "nothing to change",
    );
    expect(await typed("ls files")).toBe(`${(await storedFiles()).join("\n")}\n`);
    await typed(`printf '%s\\n' '${groups}' 'images: {}' | muster apply -f - --prune --force`);
    expect([await versionsOf("shop"), await versionsOf("oci.shop")]).toMatchObject([[], [{}, {}]]);
    await expect(typed(`echo 'instances: {c: {image: "${shop}:3"}}' | muster apply -f -`)).rejects.toThrow(
      /stdin:1:24: instances.c.image: .*cannot be pulled/,
    );
  });

  test("a deployer pulls and uploads its group's image, and an administrator's pull then changes nothing", async () => {
    const applying = (tag: string) =>
      `echo 'scaling_groups: {own: {image: "${shop}:${tag}", size: 0}, other: {image: "${shop}:1", size: 0}}' | muster apply -f -`;
    const asDeployer = `export MUSTER_URL=https://${agent.address}:${agent.apiPort} MUSTER_CA=ca.pem MUSTER_LOGIN_TOKEN_FILE=ci.token`;
    await untilCertified([agent]);
    await typed(`${applying("1")}; muster ca >ca.pem
      muster users create ci --role deployer --scaling-groups own; muster users tokens create ci --note test >ci.token
      echo released >note; umoci insert --image layout:1 --tag 4 note /note`);
    await push("4", "--format v2s2");
    expect(await typed(`${asDeployer}; ${applying("4")}`)).toMatch(
      /image oci.shop.u2\+1[^]*applied 2 changes/,
    );
    for (const login of [asDeployer, "true"])
      expect(await typed(`${login}; ${applying("4")}`)).toContain("nothing to change");
  });

  test.each(["instances create d", "scaling-groups create d --size 1"])(
    "`%s` says how to run a registry's image",
    async (command) => {
      await expect(typed(`muster ${command} --image ${shop}:1`)).rejects.toThrow("muster images add");
    },
  );

  test("an image of the Docker daemon is read with Docker's own client", async () => {
    await typed(`mkdir bin; cat >bin/docker <<'END'\n#!/bin/sh
      [ "$1 $5" = "save shop:1" ] && exec skopeo copy --quiet oci:layout:1 docker-archive:$3:shop:1
      echo "No such image: $5" >&2; exit 1\nEND\nchmod +x bin/docker
      for _ in 1 2; do muster images add local --file docker-daemon:shop:1; done`);
    expect(await versionsOf("local")).toMatchObject([{ blobs: [{}, {}, {}].map(() => expect.any(String)) }]);
    await expect(typed("muster images add local --file docker-daemon:none")).rejects.toThrow("No such image");
  });
});
