import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { CliError } from "#agent/cli/client/api-client.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import * as remedies from "#shared/issues/remedies.ts";
import type { RemedyCall } from "#shared/model/issues.ts";
import { GanetiCluster } from "#test/contract/ganeti/ganeti-fixture.ts";
import { ADMIN, basic } from "#test/support/fakes/fake-api.ts";

// Checks that the CLI command suggested for an issue makes the same API calls as its dashboard button.

let cluster: GanetiCluster;
let server: Server;
/** If null, write requests are executed; otherwise they are only recorded here. */
let recordedCalls: RemedyCall[] | null = null;
let all: Record<keyof typeof remedies, remedies.Remedy>;
/** Maps names, which CLI commands use, to UUIDs, which dashboard buttons use. */
const uuids = new Map<string, string>();

const send = (method: string, url: string, payload: string, login: object = ADMIN) =>
  cluster.api.app.inject({
    method: method as "GET",
    url,
    headers: { ...login, ...(payload !== "" && { "content-type": "application/json" }) },
    payload,
  });

async function muster(line: string): Promise<void> {
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  using _ = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  await musterCommand().parseAsync([...line.split(" ").slice(1), "--url", url], { from: "user" });
}

beforeEach(async () => {
  recordedCalls = null;
  cluster = await GanetiCluster.start();
  const { registry, passwords } = cluster.api;
  server = createServer((request, response) => {
    void text(request).then(async (body) => {
      const { method = "GET", url = "" } = request;
      if (method === "GET" || recordedCalls === null) {
        const { statusCode, headers, payload } = await send(method, url, body);
        return response.writeHead(statusCode, headers).end(payload);
      }
      const path = url
        .replace(/(?<=rebuild)\?force=true$/, "")
        .replace(/(?<=\/)[^/?]+/g, (step) => uuids.get(step) ?? step);
      recordedCalls.push({ method, path, ...(body !== "" && { body: JSON.parse(body) }) } as RemedyCall);
      // Return the id of a successful job so that the CLI command proceeds to its next call.
      if (url.startsWith("/muster/v1/instances/")) return response.end('{"job": 1}');
      return response.writeHead(409).end("{}");
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");

  await muster("muster instances create web --image dummy+one --on node2");
  const [web] = registry.state.instances.values();
  const host = [...registry.state.members.values()].find(({ name }) => name.startsWith("node3"));
  const own = registry.state.members.get(web?.host ?? "");
  if (web === undefined || host === undefined || own === undefined)
    throw new Error("the cluster is not as recorded");
  const { report } = cluster.api.membership.view(own.peer);
  if (report?.instances === undefined) throw new Error("node2 has said nothing");
  const failed = report.instances.instances.map((one) => ({ ...one, state: "failed" as const }));
  cluster.api.membership.receive({ ...report, instances: { ...report.instances, instances: failed } });
  registry.state.members.set(host.peer, { ...host, outOfService: "drained" });

  const copy = { uuid: "on-2", name: "shop", hostname: own.name };
  const engines = [{ uuid: copy.uuid, name: copy.name, engine: "redis" as const }];
  await registry.submit({ type: "member.update", peer: own.peer, engines }, { by: "agent" });
  for (const line of [
    "zones create z",
    "nodes register shop --zone 1 --uri a:1",
    "replicasets create shop",
    "topology apply",
  ])
    await muster(`muster ${line}`);
  const [{ uuid = "" } = {}] = registry.state.replicaSets.values();
  // The replica set was assembled manually and has no name.
  const shop = { name: uuid, uuid };

  const clusters = [{ name: "batch", binary: "worker", hosts: [1] }];
  await registry.submit({ type: "servicecluster.report", clusters }, { by: "agent" });
  const batch = [...registry.state.serviceClusters.values()].find(({ name }) => name === "batch");
  const verifier = passwords.verifier("mend");
  await registry.submit({ type: "user.create", name: "otto", role: "operator", verifier }, { by: "admin" });

  await muster("muster scaling-groups create farm --image dummy+one --size 0");
  const farm = { name: "farm", uuid: [...registry.state.scalingGroups.keys()][0] ?? "" };
  const group = registry.state.scalingGroups.get(farm.uuid);
  if (group?.desiredState === undefined) throw new Error("the group is not reconciled");
  const desiredState = { ...group.desiredState, https: { host: "shop.example.com" } };
  registry.state.scalingGroups.set(farm.uuid, { ...group, desiredState });
  for (const one of [web, host, own, farm]) uuids.set(one.name, one.uuid);
  all = {
    yieldTo: remedies.yieldTo("elsewhere"),
    undrain: remedies.undrain(host),
    changeAddress: remedies.changeAddress(own, report.facts.static.addresses[0]?.address ?? ""),
    allowFailover: remedies.allowFailover(),
    reinitializeReplica: remedies.reinitializeReplica(copy, { uuid: copy.uuid, name: "shop" }),
    switchPrimary: remedies.switchPrimary(shop),
    scaleDatabase: remedies.scaleDatabase(shop, 3),
    raiseMemoryLimit: remedies.raiseMemoryLimit(shop, 64),
    raiseDiskReservation: remedies.raiseDiskReservation(shop, 4),
    backUp: remedies.backUp(shop),
    recreateDisks: remedies.recreateDisks(web),
    moveToReplica: remedies.moveToReplica(web),
    restart: remedies.restart(web),
    catchUp: remedies.catchUp(web),
    rebuildDiskReplica: remedies.rebuildDiskReplica(web),
    restartGroup: remedies.restartGroup(farm),
    retryCertificate: remedies.retryCertificate("shop.example.com"),
    recoverNodes: remedies.recoverNodes(farm),
    enableServices: remedies.enableServices({ name: "batch", id: batch?.id ?? 0 }, "worker"),
  };
});
afterEach(async () => {
  server.close();
  server.closeAllConnections();
  await cluster[Symbol.asyncDispose]();
});

const NAMES = Object.keys(remedies) as (keyof typeof remedies)[];

test("each remedy's CLI command makes the same calls as its button", async () => {
  for (const name of NAMES) {
    const { command, action } = all[name];
    recordedCalls = [];
    // The dashboard adds force once the user has accepted the loss.
    const end = await muster(name === "recreateDisks" ? `${command} --force` : command).catch(
      (error: unknown) => {
        if (error instanceof CliError) return error.message;
        throw error;
      },
    );
    expect(recordedCalls, `${name}: ${String(end)}`).toEqual(
      action.calls.map(({ may_fail: _goesOn, ...made }) => made),
    );
  }
});

test("a remedy is offered to operators if and only if the API permits it", async () => {
  for (const name of NAMES) {
    const { role, calls } = all[name].action;
    for (const { method, path, body } of calls) {
      const response = await send(method, path, JSON.stringify(body) ?? "", basic("otto", "mend"));
      expect(response.statusCode === 403, `${name}: ${response.body}`).toBe(role === "admin");
      expect([400, 401, 404], `${name}: ${response.body}`).not.toContain(response.statusCode);
    }
  }
});

test("remedies that can lose data carry a warning", () => {
  expect(NAMES.filter((name) => all[name].action.warning !== null).toSorted()).toEqual([
    "allowFailover",
    "changeAddress",
    "recoverNodes",
    "recreateDisks",
    "reinitializeReplica",
    "yieldTo",
  ]);
});
