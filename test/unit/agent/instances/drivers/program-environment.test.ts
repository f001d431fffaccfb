import { expect, test } from "vitest";

import type { LaunchSpec } from "#agent/instances/drivers/driver-interface.ts";
import { resolveProgram } from "#agent/instances/drivers/program-environment.ts";
import type { SystemSetting } from "#agent/ports/instances.ts";

test("substitutes the port in a command and leaves other arguments unchanged", async () => {
  const literal = ["PORT=1; echo ${PORT}", "${OSP_WHO}", "$PORTS", "$$"];
  const command = ["/bin/echo", "$PORT", "--listen=:${PORT}", ...literal] as const;
  const system = { name: "web", kind: "process", user: null, command } as SystemSetting;
  const offered = await resolveProgram({ system: "web" } as LaunchSpec, [system]);
  expect(offered.command(15_000, "")).toEqual(["/bin/echo", "15000", "--listen=:15000", ...literal]);
});
