import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { httpCheck } from "#agent/services/checks/http.ts";
import { ProcessTable } from "#agent/services/checks/process-table.ts";
import { processCheck } from "#agent/services/checks/process.ts";
import { systemdCheck } from "#agent/services/checks/systemd.ts";
import type { RunContext } from "#agent/services/commands/command-runner.ts";
import type { HttpCheckSetting } from "#shared/services/service-config.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const turn = (): RunContext => ({ signal: new AbortController().signal, begin: () => undefined });

/** One poll of a systemd unit, `afterS` seconds after the previous poll. */
type UnitPoll = readonly [afterS: number, state: string, restarts: number, expected: string];

test.each<readonly [string, readonly UnitPoll[]]>([
  [
    "that starts normally does not fail",
    [
      [0, "activating start", 0, "warning"],
      [5, "active running", 0, "pass"],
    ],
  ],
  [
    "awaiting an auto-restart fails",
    [
      [0, "active running", 0, "pass"],
      [5, "activating auto-restart", 1, "fail"],
    ],
  ],
  [
    "restarting after a failure fails until it runs",
    [
      [0, "activating start", 1, "fail"],
      [5, "active running", 1, "pass"],
    ],
  ],
  [
    "in a crash loop fails",
    [
      [0, "active running", 7, "pass"],
      [10, "active running", 8, "pass"],
      [10, "active running", 9, "fail"],
      [61, "active running", 9, "pass"],
    ],
  ],
  [
    "restarted by an operator passes",
    [
      [0, "active running", 7, "pass"],
      [10, "active running", 9, "fail"],
      [10, "active running", 0, "pass"],
    ],
  ],
])("systemd check: a unit %s", async (_what, polls) => {
  const clock = new FakeClock();
  let output = "";
  const commands = { run: async () => ({ code: 0, signal: null, output }) };
  const check = systemdCheck({ clock, commands }, "shop.service");
  const found: string[] = [];
  for (const [afterS, state, restarts] of polls) {
    await clock.advance(afterS * 1000);
    const [active, sub] = state.split(" ");
    output = `LoadState=loaded\nActiveState=${active}\nSubState=${sub}\nNRestarts=${restarts}\n`;
    found.push((await check(turn())).state);
  }
  expect(found).toEqual(polls.map(([, , , expected]) => expected));
});

test("the process check matches the program or script name, regardless of thread names", async () => {
  const directory = mkdtempSync(join(tmpdir(), "muster-checks-"));
  const [program, script] = [`shop-${process.pid}`, `till-${process.pid}.js`];
  symlinkSync(process.execPath, join(directory, program));
  writeFileSync(join(directory, script), "console.log(''); setInterval(() => {}, 1000);");
  const child = spawn(join(directory, program), [join(directory, script)], {
    stdio: ["ignore", "pipe", "ignore"],
  });
  try {
    await once(child.stdout, "data");
    const checkProcess = (name: string) => processCheck(new ProcessTable(new SystemClock()), name)(turn());
    for (const name of [program, script])
      expect(await checkProcess(name)).toEqual({ state: "pass", output: `runs as process ${child.pid}` });
    expect(await checkProcess("none-such")).toMatchObject({ state: "fail" });

    // All processes are read only to find the program, and again once it has exited.
    const table = new ProcessTable(new SystemClock());
    const all = vi.fn(() => new ProcessTable(new SystemClock()).all());
    const check = processCheck({ all, seesOtherUsers: () => table.seesOtherUsers() }, program);
    for (let i = 0; i < 3; i += 1) expect(await check(turn())).toMatchObject({ state: "pass" });
    expect(all).toHaveBeenCalledTimes(1);
    child.kill("SIGKILL");
    await once(child, "exit");
    expect(await check(turn())).toMatchObject({ state: "fail" });
    expect(all).toHaveBeenCalledTimes(2);
  } finally {
    child.kill("SIGKILL");
    rmSync(directory, { recursive: true });
  }
});

const PLAIN = { insecure: false, method: "GET", headers: {}, body: null, expected: null } as const;

test.each<readonly [Partial<HttpCheckSetting>, string]>([
  [{}, "fail HTTP 404 Not Found"],
  [{ headers: { Host: "shop.example.com" } }, "pass HTTP 200 OK"],
  [{ headers: { host: "shop.example.com" }, method: "POST", body: "ping" }, "pass HTTP 201 Created"],
  [{ expected: [404] }, "pass HTTP 404 Not Found"],
  [{ headers: { Host: "shop.example.com" }, expected: [204, 404] }, "fail HTTP 200 OK, expected 204 or 404"],
])("the HTTP check queries a virtual host with %j", async (setting, expected) => {
  const statusFor = async (request: IncomingMessage): Promise<number> => {
    if (request.headers.host !== "shop.example.com") return 404;
    return request.method === "POST" && (await text(request)) === "ping" ? 201 : 200;
  };
  const server = createServer((request, response) => {
    void statusFor(request).then((status) => response.writeHead(status).end());
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
  const { state, output } = await httpCheck({ ...PLAIN, url, ...setting })(turn());
  server.close();
  expect(`${state} ${output}`).toBe(expected);
});
