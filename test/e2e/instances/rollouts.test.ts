import { request as httpRequest } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  AUTH,
  formCluster,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { commandsOf, printed } from "#test/support/manual/doc-commands.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

// Sends requests through a real HAProxy while a scaling group is resized, updated, rolled back and moved. None may fail.

const LONG = { timeout: 60_000, interval: 200 };
const CLIENTS = 8;
/**
 * Responds with its release and key, but with 500 during its first second. The release `broken` never recovers. A POST
 * takes 3 s, and no load balancer would repeat it. The server exits at SIGTERM without finishing any request.
 */
const SERVER = `
import os, signal, threading, time, http.server as web
release, start = os.environ.get("OSP_RELEASE", "first") + os.environ.get("OSP_KEY", ""), time.time()
assert release != "crashing"
if release == "short-lived":
    threading.Timer(4, os._exit, [3]).start()
class Answer(web.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/hang":
            os.kill(os.getpid(), signal.SIGSTOP)
        time.sleep(0.02)
        self.send_response(500 if release == "broken" or time.time() - start < 1 else 200)
        self.end_headers()
        self.wfile.write(release.encode())
    def do_POST(self):
        time.sleep(3)
        self.do_GET()
    def log_message(self, *all):
        pass
web.ThreadingHTTPServer(("", int(os.environ["PORT"])), Answer).serve_forever()
`;

const stack = new AsyncDisposableStack();
const [ROLLBACK, RESTART] = commandsOf(printed("ROLLOUTS", "muster scaling-groups rollback"), 2);

let agents: AgentProcess[];
let balancer: AgentProcess;
let cli: MusterCommand;

const group = async () =>
  (await balancer.get("/muster/v1/elastic-clusters/farm")).json as unknown as ScalingGroupDetail;
const hosts = async () => (await group()).instances.map(({ host }) => host);

function request(method = "GET"): Promise<string> {
  return new Promise((resolve) => {
    httpRequest({ method, host: balancer.address, port: 8080, agent: false, timeout: 20_000 }, (response) => {
      let body = "";
      response.on("data", (chunk: Buffer) => (body += String(chunk)));
      response.on("close", () => resolve(response.statusCode === 200 ? body : `HTTP ${response.statusCode}`));
    })
      .on("error", (error) => resolve(error.message))
      .end();
  });
}

/** Returns the distinct responses that clients got during `work`, in the order of their first appearance. */
async function responsesDuring(work: () => Promise<unknown>): Promise<string[]> {
  const responses = new Set([await request()]);
  const done = new AbortController();
  const client = async (_: unknown, index: number): Promise<void> => {
    while (!done.signal.aborted) {
      responses.add(await request(index % 2 === 0 ? "GET" : "POST"));
      await sleep(10);
    }
  };
  const clients = Array.from({ length: CLIENTS }, client);
  await work().finally(() => done.abort());
  await Promise.all(clients);
  return [...responses];
}

const update = (release: string, ...more: string[]) =>
  cli.run("scaling-groups", "update", "farm", "--env", `OSP_RELEASE=${release}`, ...more);
const succeeds = async (command: ReturnType<typeof update>) =>
  expect(await command).toMatchObject({ code: 0 });

async function change(fields: object): Promise<void> {
  const { json } = await balancer.call("/muster/v1/elastic-clusters/farm", {
    method: "PATCH",
    body: fields,
    auth: AUTH,
  });
  await succeeds(cli.run("jobs", "wait", String(json.job)));
}

beforeAll(async () => {
  const images = [{ name: "web", command: ["/usr/bin/python3", "-c", SERVER] }];
  const fleet = stack.use(await TestFleet.create({ env: { MUSTER_IMAGES: JSON.stringify(images) } }));
  agents = [await fleet.add(), await fleet.add(), await fleet.add()];
  [balancer] = agents as [AgentProcess];
  balancer.env["MUSTER_BALANCER_LISTEN"] = balancer.address;
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  cli = new MusterCommand(balancer);
  await succeeds(
    cli.run("scaling-groups", "create", "farm", "--image", "web", "--size", "2", "--memory", "64M", "--heal"),
  );
  await runShellOn(
    balancer,
    "muster scaling-groups update farm --port 8080 --health-path /health --start-timeout 8",
  );
  await change({ update: { min_healthy_s: IS_EXTENDED ? 6 : 1 } });
  await vi.waitFor(async () => expect([await request(), await request()]).toEqual(["first", "first"]), LONG);
});
afterAll(() => stack.disposeAsync());

test("`scaling-groups show` prints the load balancer's address", async () => {
  const { out } = await cli.run("scaling-groups", "show", "farm");
  expect(out.split("\n")).toContain(`load balancers  ${balancer.address}:8080`);
});

test("an update and its rollback drop no request, and keep the instances on different hosts", async () => {
  expect(await responsesDuring(() => succeeds(update("second")))).toEqual(["first", "second"]);
  const rollback = () => runShellOn(balancer, ROLLBACK);
  expect(await responsesDuring(rollback)).toEqual(["second", "first"]);
  expect([await request(), await request(), new Set(await hosts()).size]).toEqual(["first", "first", 2]);
});

test.runIf(IS_EXTENDED).each([
  ["broken", "The health check did not pass within 8 s: HTTP 500"],
  ["crashing", "AssertionError"],
  ["short-lived", "exited with code 3"],
])("a %s release gets no request, and no instance is stopped for it", async (release, reason) => {
  const { instances } = await group();
  const fails = async () => {
    const { code, err } = await update(release);
    expect([code, err]).toEqual([1, expect.stringMatching(`was rolled back.*${reason}`)]);
  };
  expect(await responsesDuring(fails)).toEqual(["first"]);
  expect(await group()).toMatchObject({ status: "active", instances });
});

test.runIf(IS_EXTENDED)("scaling out and in drops no request", async () => {
  const resize = async () => {
    for (const size of ["5", "2"]) await succeeds(cli.run("scaling-groups", "resize", "farm", size));
  };
  expect(await responsesDuring(resize)).toEqual(["first"]);
});

test.runIf(IS_EXTENDED)("a rollback halfway through a rollout drops no request", async () => {
  const rollBackHalfway = async () => {
    const rollout = update("second");
    await vi.waitFor(async () => expect(await request()).toBe("second"), LONG);
    await succeeds(cli.run("scaling-groups", "rollback", "farm"));
    expect(await rollout).toMatchObject({ code: 1, err: expect.stringContaining("superseded") });
  };
  expect(await responsesDuring(rollBackHalfway)).toEqual(["first", "second"]);
  expect([await request(), await request()]).toEqual(["first", "first"]);
});

test.runIf(IS_EXTENDED)("a restart delivers a rotated secret, and drops no request", async () => {
  const setKey = (secret: string) =>
    balancer.call("/muster/v1/secrets/key", { method: "PUT", body: { secret }, auth: AUTH });
  await setKey("-a");
  await change({ env: { OSP_KEY: { secret: "key" } } });
  await setKey("-b");
  const restart = () => runShellOn(balancer, RESTART);
  expect(await responsesDuring(restart)).toEqual(["first-a", "first-b"]);
  expect([await request(), await request()]).toEqual(["first-b", "first-b"]);
  await change({ env: {} });
});

test.runIf(IS_EXTENDED)("a group spreads to a host that returns, and drops no request", async () => {
  await succeeds(cli.run("scaling-groups", "resize", "farm", "3"));
  const drainAndReturn = async () => {
    await succeeds(cli.run("drain", "host-3"));
    expect(await hosts()).not.toContain("host-3");
    await succeeds(cli.run("undrain", "host-3"));
    await vi.waitFor(
      async () => expect((await hosts()).map(String).toSorted()).toEqual(["host-1", "host-2", "host-3"]),
      LONG,
    );
  };
  expect(await responsesDuring(drainAndReturn)).toEqual(["first"]);
});

test.runIf(IS_EXTENDED)("a hung instance is replaced, without a load balancer", async () => {
  await succeeds(cli.run("scaling-groups", "create", "lone", "--image", "web", "--health-path", "/"));
  const instances = async () =>
    ((await balancer.get("/muster/v1/elastic-clusters/lone")).json as unknown as ScalingGroupDetail)
      .instances;
  const [{ address } = {}] = await instances();
  await fetch(`http://${address}/hang`, { signal: AbortSignal.timeout(1000) }).catch(() => null);
  await vi.waitFor(
    async () => expect(await instances()).toMatchObject([{ name: "lone-2", status: "active" }]),
    { ...LONG, timeout: 90_000 },
  );
  await succeeds(cli.run("scaling-groups", "delete", "lone", "--force"));
});

test.runIf(IS_EXTENDED)("a drain drops no request, even of a group's only instance", async () => {
  await succeeds(cli.run("scaling-groups", "resize", "farm", "1"));
  const [host] = (await hosts()) as [string];
  expect(await responsesDuring(() => succeeds(cli.run("drain", host)))).toEqual(["first"]);
  expect(await hosts()).toEqual([expect.not.stringMatching(`^${host}$`)]);
  await succeeds(cli.run("undrain", host));
});

test.runIf(IS_EXTENDED)(
  "restarting the agents one by one, as a package upgrade does, drops no request",
  async () => {
    const instances = async () => (await group()).instances.map(({ instance }) => instance);
    const before = await instances();
    const restartAll = async () => {
      for (const agent of agents) {
        await untilVoters(agents, agents.length);
        await agent.stop();
        const other = agents.find((one) => one !== agent) as AgentProcess;
        await other.until("the agent is missed", async () => {
          const { json } = await other.get(`/muster/v1/hosts/${agent.name}`);
          return json.liveness !== "alive";
        });
        await agent.start();
        await vi.waitFor(async () => expect(await group()).toMatchObject({ status: "active" }), LONG);
      }
    };
    expect(await responsesDuring(restartAll)).toEqual(["first"]);
    expect(await instances()).toEqual(before);
  },
);

test.runIf(IS_EXTENDED)(
  "an only instance that stops first drops no request in a release, a failed one, a restart or a drain",
  { timeout: 240_000 },
  async () => {
    await succeeds(cli.run("scaling-groups", "resize", "farm", "1"));
    await change({ update: { min_healthy_s: 1, surge: false } });
    expect(await responsesDuring(() => succeeds(update("second")))).toEqual(["first", "second"]);
    const [host] = (await hosts()) as [string];
    for (const work of [
      async () => expect(await update("crashing")).toMatchObject({ code: 1 }),
      () => runShellOn(balancer, RESTART),
      () => succeeds(cli.run("drain", host)),
    ])
      expect(await responsesDuring(work)).toEqual(["second"]);
    await succeeds(cli.run("undrain", host));
    await succeeds(cli.run("scaling-groups", "resize", "farm", "0"));
    expect(await request()).toBe("HTTP 503");

    await change({ update: { min_healthy_s: 6, surge: true } });
    await succeeds(update("first"));
    await succeeds(cli.run("scaling-groups", "resize", "farm", "2"));
  },
);
