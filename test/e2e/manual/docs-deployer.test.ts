import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test } from "vitest";

import {
  formCluster,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";

// Runs the manual's pipeline against a real agent, over HTTPS and with only a deployer's token.

let fleet: TestFleet;
let agent: AgentProcess;
let [login, apply, logs, rollBack] = ["", "", "", ""];

const asAdmin = (script: string) => runShellOn(agent, script, fleet.root);
const asPipeline = (script: string) => asAdmin(`${login}\n${script}`);

/** Writes the team's manifest, and the program that is the image of `web` and `worker`. */
async function prepare(
  release: string,
  { program = "exec sleep infinity", payroll = 0, secret = "shop", database = "cache" } = {},
) {
  const script = `#!/bin/sh\n[ "$1" = migrate ] && exit\necho "release ${release} starts"\n${program}\n`;
  await writeFile(join(fleet.root, "shop"), script);
  const shop = {
    image: "shop",
    env: { KEY: { secret }, URL: { database }, PORT_OF_BOOKS: { database: "books", field: "port" } },
  };
  const update = { min_healthy_s: 1, start_timeout_s: 10 };
  const manifest = {
    images: { shop: { file: "shop" }, idle: { command: ["/bin/sleep", "infinity"] } },
    databases: { cache: { replicas: 1 }, books: { replicas: 1 } },
    scaling_groups: {
      web: { ...shop, update, before_release: ["/bin/true"] },
      payroll: { image: "idle", size: payroll, env: { KEY: { secret: "payroll" } } },
    },
    tasks: { invoices: { ...shop, command: ["/bin/sh", "-c", "echo invoiced with $KEY | cut -c-17"] } },
    instances: { worker: shop, ledger: { image: "idle" } },
  };
  await writeFile(join(fleet.root, "cluster.yaml"), JSON.stringify(manifest));
}

beforeAll(async () => {
  fleet = await TestFleet.create({ env: { MUSTER_TRIAL: "on" } });
  agent = await fleet.add();
  await agent.start();
  await formCluster([agent]);
  await untilCertified([agent]);
  await prepare("one");
  await asAdmin(`for name in shop payroll; do echo "key-of-$name" | muster secrets set $name; done
    muster apply -f cluster.yaml`);
  await asAdmin(printed("ACCESS", "muster users create ci"));
  const pipeline = printed("ACCESS", "export MUSTER_URL", {
    "two:9443": `${agent.address}:${agent.apiPort}`,
  });
  [login, apply, logs, rollBack] = commandsOf(pipeline, 4);
}, 120_000);
afterAll(() => fleet[Symbol.asyncDispose]());

test("a pipeline releases, reads logs, restarts and rolls back", { timeout: 180_000 }, async () => {
  await prepare("two");
  expect(await asPipeline(`${apply} --dry-run`)).toContain("Dry run: nothing was changed");
  expect(await asPipeline(apply)).toContain("applied 4 changes");
  expect(await asPipeline(logs)).toContain("release two starts");
  expect(await asPipeline(`${logs} -f --timeout 2s`)).toContain("release two starts");
  expect(await asPipeline("muster instances restart worker; muster logs worker")).toContain(
    "release two starts",
  );
  expect(JSON.parse(await asPipeline("muster instances show worker --json"))).toMatchObject({
    name: "worker",
  });
  expect(await asPipeline("muster instances --json")).toMatch(/^(?![^]*ledger)[^]*"worker"/);
  expect(JSON.parse(await asPipeline("muster scaling-groups restart web --json"))).toMatchObject({
    image: "shop+2",
  });
  expect(await asPipeline(rollBack)).toContain("shop+1");

  await prepare("three", { program: "echo no such table; exit 1" });
  await expect(asPipeline(apply)).rejects.toThrow("no such table");
});

test("it runs its task, and a command in its group", async () => {
  expect(await asPipeline("muster run invoices")).toContain("invoiced with");
  expect(await asPipeline("muster run web -- sh -c 'echo $((6 * 7))' </dev/null")).toBe("42\n");
  await expect(asPipeline("muster run payroll -- env")).rejects.toThrow("deployer");
});

test("it is refused what is not its own", async () => {
  await prepare("four", { payroll: 1 });
  await expect(asPipeline(apply)).rejects.toThrow(
    "change the size of scaling group payroll: the deployer ci is",
  );
  await prepare("four", { secret: "payroll" });
  await expect(asPipeline(apply)).rejects.toThrow("the secret payroll: only an administrator can do that");
  await prepare("four", { database: "books" });
  await expect(asPipeline(apply)).rejects.toThrow("the password of database books");
  for (const command of [
    "logs cache",
    "logs ledger",
    "logs payroll",
    `logs ${agent.name}`,
    "secrets",
    "export",
    "instances stop worker",
  ])
    await expect(asPipeline(`muster ${command}`), command).rejects.toThrow("deployer");
});

test("its objects are replaced, and its token ends with a revocation", async () => {
  await asAdmin(mentioned("muster users role ci deployer --scaling-groups web,api"));
  expect(await asAdmin("muster users")).toContain("deployer of scaling group api, scaling group web");
  await expect(asPipeline("muster logs worker")).rejects.toThrow("deployer");
  await asAdmin("muster users revoke ci --since 1h --yes");
  await expect(asPipeline(logs)).rejects.toThrow(/credentials|token/);
});
