import { execFileSync } from "node:child_process";

import { expect, test } from "vitest";

test.each([
  ["json", false],
  ["auto", false], // Stdout is a pipe, as under systemd.
  ["pretty", true],
])("log format %s loads pino-pretty: %s", (format, readable) => {
  const script = `
    import { createRequire } from "node:module";
    import { createLog } from "#agent/telemetry/log/logger.ts";
    await createLog({ level: "info", format: "${format}", host: "h1" });
    await import("#agent/wiring/agent.ts");
    const loaded = Object.keys(createRequire(import.meta.url).cache);
    console.log(["pino", "pino-pretty"].filter((name) => loaded.some((path) => path.includes("/" + name + "/"))).join());`;
  const out = execFileSync(process.execPath, ["--input-type=module", "--eval", script], { encoding: "utf8" });
  expect(out.trim()).toBe(readable ? "pino,pino-pretty" : "pino");
});
