import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

/**
 * Measures how long a packaged agent's first start takes until it is ready. `lib` is the package's `usr/lib/muster`.
 */
export async function measureStartupMs(lib: string): Promise<number> {
  await using dir = await mkdtempDisposable(join(tmpdir(), "muster-start-"));
  const settings = {
    config: "/dev/null",
    "data-dir": join(dir.path, "data"),
    "api-listen": "https://127.0.0.1:0",
    "mesh-listen": "127.0.0.1:0",
    "mesh-beacon": "off",
  };
  const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value]);
  const began = performance.now();
  const agent = spawn(join(lib, "node"), [join(lib, "muster.js"), "agent", ...flags], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { PATH: process.env["PATH"] }, // Do not inherit agent settings from the environment.
  });
  const ended = once(agent, "exit");
  let ready: number | null = null;
  for await (const line of createInterface(agent.stdout)) {
    if (ready !== null || !line.includes("agent is ready")) continue;
    ready = performance.now() - began;
    agent.kill("SIGTERM");
  }
  await ended;
  if (ready === null) throw new Error("the packaged agent failed to start");
  return ready;
}
