import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";

import S3rver from "@20minutes/s3rver";
import { expect } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { Issue } from "#shared/model/issues.ts";
import { RedisClient } from "#test/integration/engines/database-clients.ts";
import {
  formCluster,
  killProcessesUnder,
  processesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";

// A cluster of two hosts that is backed up to a bucket, for tests that recover it.

export const LONG = { timeout: 90_000, interval: 250 };

const manifest = (webhook: string) => `
databases:
  shop: { replicas: 2, memory: 64M }
  ledger: { replicas: 1, memory: 64M }
instances:
  billing: { image: worker, env: { OSP_WHO: billing, OSP_DB: { database: shop } } }
  audit: { image: worker, env: { OSP_WHO: audit, OSP_DB: { database: ledger } } }
  clock: { image: worker, env: { OSP_WHO: clock } }
scaling_groups:
  api:
    image: worker
    size: 2
    env: { OSP_WHO: api, OSP_DB: { database: shop } }
    policies:
      hook:
        type: senlin.policy.deletion
        version: "1.1"
        properties: { hooks: { type: webhook, params: { url: "${webhook}" }, timeout: 1 } }
  farm:
    image: worker
    size: 1
    env: { OSP_WHO: farm }
    disks: [{ name: data, size: 1G }]
    policies:
      heal:
        type: senlin.policy.health
        version: "1.1"
        properties:
          detection: { detection_modes: [{ type: NODE_STATUS_POLLING }], node_update_timeout: 1 }
          recovery: { actions: [{ name: RECREATE }] }
`;

/** Starts the cluster, and returns once its backups are in the bucket and it writes no more of them. */
export async function startProduction(stack: AsyncDisposableStack) {
  const fleet = stack.use(await TestFleet.create());
  const { root } = fleet;
  const [bucket, share, startsFile] = [join(root, "bucket"), join(root, "share"), join(root, "starts")];
  const configureBuckets = [{ name: "backups" }];
  const s3 = new S3rver({ address: "127.0.0.1", port: 0, silent: true, directory: bucket, configureBuckets });
  const endpoint = `http://127.0.0.1:${(await s3.run()).port}`;
  stack.defer(() => s3.close());
  const webhookCalls: string[] = [];
  const receiver = createServer((request, response) => {
    webhookCalls.push(request.url ?? "");
    response.writeHead(204).end();
  });
  await once(stack.use(receiver).listen(0, "127.0.0.1"), "listening");
  await writeFile(join(root, "s3.key"), "S3RVER:S3RVER\n");
  await writeFile(join(root, "backup.key"), execFileSync("age-keygen", { stdio: "pipe" }));
  for (const name of ["disks", "exports"]) await mkdir(join(share, name), { recursive: true });
  const worker = ["sh", "-c", `echo "$OSP_WHO" >>${startsFile}; exec sleep 100000`];
  // New hosts get the same settings, as from a copy of the host file.
  const addHost = (env: Record<string, string> = {}) =>
    fleet.add({
      MUSTER_IMAGES: JSON.stringify([{ name: "worker", command: worker }]),
      MUSTER_SENLIN_WEBHOOKS_TO: "127.0.0.1/32",
      MUSTER_DATABASE_BACKUP_S3_ENDPOINT: endpoint,
      MUSTER_DATABASE_BACKUP_S3_BUCKET: "backups",
      MUSTER_DATABASE_BACKUP_S3_KEY_FILE: join(root, "s3.key"),
      MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: join(root, "backup.key"),
      ...env,
    });
  const hosts = [await addHost(), await addHost()] as const;
  await Promise.all(hosts.map((one) => one.start()));
  await formCluster(hosts);
  const on = (host: AgentProcess, script: string) => runShellOn(host, script, root);
  const [first] = hosts;
  await writeFile(
    join(root, "app.yaml"),
    manifest(`http://127.0.0.1:${(receiver.address() as AddressInfo).port}/`),
  );
  const seeds = hosts.map(({ address, meshPort }) => `${address}:${meshPort}`).join();
  await on(
    first,
    `muster config set mesh_seeds=${seeds} shared_path=${share}/disks exports_path=${share}/exports
    muster apply -f app.yaml`,
  );
  const shop = async (host: AgentProcess) => {
    const access = JSON.parse(await on(host, "muster databases show shop --json")) as DatabaseAccess;
    const client = new RedisClient({ name: access.user ?? "", password: access.password ?? "" });
    return { access, client: stack.use(client), address: `${host.address}:${access.port}` };
  };
  const { client, address } = await shop(first);
  await client.write(address, "who", "production");
  await on(first, "muster databases backup shop; muster databases backup ledger");
  // The registry is backed up after a new secret, and then contains everything above.
  const saves = () =>
    first.output.split("\n").filter((line) => line.includes("saved to the backup store")).length;
  for (const name of ["first", "second"]) {
    const before = saves();
    await on(first, `echo x | muster secrets set ${name}`);
    await expect.poll(saves, LONG).toBeGreaterThan(before);
  }
  await on(first, "muster config set backup.interval_h=0 database.backup_interval_h=0");
  await writeFile(startsFile, "");

  return {
    root,
    bucket,
    share,
    hosts,
    addHost,
    on,
    shop,
    webhookCalls,
    destroy: async () => {
      await Promise.all(hosts.map((host) => host.stop("SIGKILL")));
      for (const { dir } of hosts)
        await expect.poll(() => killProcessesUnder(dir).then(() => processesUnder(dir)), LONG).toEqual([]);
    },
    /** The flags of `recover` that name the store. */
    store: `--s3-endpoint ${endpoint} --s3-bucket backups --s3-key-file s3.key --backup-key-file backup.key`,
    /** The workloads whose program has started since the backups, sorted. */
    starts: async () => (await readFile(startsFile, "utf8")).split("\n").filter(Boolean).toSorted(),
    issuesOn: async (host: AgentProcess) =>
      (JSON.parse(await on(host, "muster status --json")) as { issues: Issue[] }).issues,
  };
}
