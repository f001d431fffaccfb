import { join } from "node:path";

import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";

import { AUTH, TestFleet, untilCertified, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { call } from "#test/support/clients/http-client.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";
import { runShellOn } from "#test/support/host-shell.ts";

import { cell, row, run, type CliResult } from "./openstack-cli-helpers.ts";

// Tests Debian's unmodified OpenStack CLIs against every agent, configured as in docs/reference/api/cinder.md.

const [USER = "", PASSWORD = ""] = AUTH.split(":");
const CLUSTER = "mycluster@lvm";
const REQUEST_OPTIONS = { auth: AUTH, headers: { "openstack-api-version": "volume 3.7" } };

let fleet: TestFleet;
let agents: AgentProcess[];
beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = await fleet.startCluster(3);
  await untilCertified(agents);
  for (const agent of agents.slice(0, 2)) await runVolumeService(agent);
});
afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
});

/** Registers a clustered `cinder-volume` service on the agent's host and sends one heartbeat. */
async function runVolumeService(agent: AgentProcess): Promise<void> {
  const own = (path: string, body: unknown) =>
    call(`http://localhost/muster/v1/local/services/volume${path}`, {
      method: "PUT",
      body,
      socketPath: agent.socketPath,
    });
  const check = { heartbeat: true, timeout_s: 3600 };
  const service = { binary: "cinder-volume", cluster: "mycluster", backend: "lvm", check };
  expect(await own("", service)).toMatchObject({ status: 200 });
  expect(await own("/heartbeat", {})).toMatchObject({ status: 200 });
}

function endpointArgs(agent: AgentProcess): string[] {
  return [
    `--os-endpoint=${agent.url}/v3`,
    `--os-cacert=${join(agent.dir, "api-certificate.pem")}`,
    "--os-volume-api-version=3.70",
  ];
}

const BASIC = ["--os-auth-type", "http_basic"];
const LOGIN = { OS_USERNAME: USER, OS_PASSWORD: PASSWORD };

function cinder(agent: AgentProcess, ...args: string[]): Promise<CliResult> {
  return run("cinder", [...BASIC, "--os-project-id", "any", ...endpointArgs(agent), ...args], LOGIN);
}

function openstack(agent: AgentProcess, ...args: string[]): Promise<CliResult> {
  return run("openstack", [...BASIC, ...endpointArgs(agent), "block", "storage", "cluster", ...args], LOGIN);
}

/** Waits until every agent reports the service cluster as enabled with `hosts` hosts, none of them down. */
async function untilKnown(hosts: string): Promise<void> {
  for (const agent of agents) {
    await agent.until(`knows ${hosts} hosts of ${CLUSTER}`, async () => {
      const { json } = await agent.call(`/v3/clusters/${CLUSTER}`, REQUEST_OPTIONS);
      const { status, num_hosts, num_down_hosts } = json?.cluster ?? {};
      return status === "enabled" && String(num_hosts) === hosts && num_down_hosts === 0;
    });
  }
}

describe("a service cluster on two hosts", () => {
  beforeAll(() => untilKnown("2"));
  afterEach(async () => {
    const body = { name: CLUSTER, binary: "cinder-volume" };
    await agents[0]?.call("/v3/clusters/enable", { ...REQUEST_OPTIONS, method: "PUT", body });
    await untilKnown("2");
  });

  // By default, the tests that disable the cluster and run the documented commands cover this.
  test.runIf(IS_EXTENDED)("is listed and shown alike by both clients", async () => {
    for (const agent of agents) {
      const list = await cinder(agent, "cluster-list", "--name", "mycluster", "--num-hosts", "2");
      expect([list.code, list.out]).toEqual([
        0,
        expect.stringMatching(row(CLUSTER, "cinder-volume", "up", "enabled")),
      ]);
      const details = await openstack(agent, "show", CLUSTER);
      expect([details.code, cell(details, "Hosts"), cell(details, "Frozen")]).toEqual([0, "2", "False"]);
    }
  });

  // By default, test/contract/cinder/clusters.test.ts covers this.
  test.runIf(IS_EXTENDED)("has its services listed with their hosts by both clients", async () => {
    const [agent] = agents as [AgentProcess];
    const backend = row("cinder-volume", "[^|]+@lvm", "default", "enabled", "up");
    const list = await cinder(agent, "service-list", "--binary", "cinder-volume");
    expect([list.code, list.out.match(/mycluster@lvm/g)]).toEqual([0, [CLUSTER, CLUSTER]]);
    const args = [...BASIC, ...endpointArgs(agent), "volume", "service", "list"];
    expect(await run("openstack", args, LOGIN)).toMatchObject({
      code: 0,
      out: expect.stringMatching(backend),
    });
  });

  test("is disabled by one client at one agent, and enabled by the other client at another", async () => {
    const [first, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
    const disabled = await cinder(first, "cluster-disable", "--reason", " new disks ", CLUSTER);
    expect([disabled.code, cell(disabled, "status")]).toEqual([0, "disabled"]);
    await third.until("hears of it", async () => {
      return cell(await openstack(third, "show", CLUSTER), "Disabled Reason") === "new disks";
    });
    // This `openstack` subcommand prints the response as a tuple and exits with 1 even on success.
    const set = [mentioned("openstack block storage cluster set"), ...BASIC, ...endpointArgs(second)].join(
      " ",
    );
    const enabled = await run("sh", ["-c", `${set} --enable ${CLUSTER}`], LOGIN);
    expect(enabled.out + enabled.err).toContain("'mycluster@lvm', 'cinder-volume', 'up', 'enabled'");
    const details = await cinder(second, "cluster-show", CLUSTER);
    expect([cell(details, "status"), cell(details, "disabled_reason")]).toEqual(["enabled", "None"]);
  });

  test("works with the commands in the Cinder API docs", async () => {
    const [agent] = agents as [AgentProcess];
    await runShellOn(agent, mentioned("muster ca > ca.pem"), fleet.root);
    const script = printed("api/cinder", "export", {
      "https://127.0.0.1:9443": agent.url,
      "=admin": `=${USER}`,
      "PASSWORD OF ADMIN": PASSWORD,
    });
    const result = await run("sh", ["-eu", "-c", `cd ${fleet.root}\n${script}`]);
    expect([result.code, result.err]).toEqual([0, ""]);
    expect(result.out).toMatch(row(CLUSTER, "cinder-volume", "up", "enabled"));
    expect(result.out).toMatch(row("disabled_reason", "new disks"));
  });
});

// By default, test/contract/cinder/clusters.test.ts covers this.
test.runIf(IS_EXTENDED)("clients with the wrong auth type get a hint to use http_basic", async () => {
  const [agent] = agents as [AgentProcess];
  const at = ["--os-endpoint", `${agent.url}/v3`, "--insecure", "--os-volume-api-version", "3.7"];
  const noauth = ["--os-auth-type", "noauth", "--os-user-id", "admin", "--os-project-id", "any"];
  for (const result of [
    await run("cinder", [...noauth, ...at, "cluster-list"]),
    await run("openstack", ["--os-auth-type", "none", ...at, "block", "storage", "cluster", "list"]),
  ]) {
    expect([result.code, result.err]).toEqual([1, expect.stringContaining("--os-auth-type http_basic")]);
  }
});
