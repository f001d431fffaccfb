import { expect, test } from "vitest";

import type { LaunchSpec } from "#agent/instances/drivers/driver-interface.ts";
import { resolveProgram } from "#agent/instances/drivers/program-environment.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";

test("a command gets the instance's variables, but none from its `env`, which may hold secrets", async () => {
  const command = ["/bin/echo", "$PORT", "${DISK_0_PATH}", "${OSP_WHO}", "${OSP_KEY}", "$KEY"] as const;
  const image = { name: "web", kind: "process", user: null, command } as ImageSetting;
  const launch = {
    system: "web",
    disks: [{ path: "/a b" }],
    nics: [],
    params: { who: "me" },
    environment: { OSP_KEY: "hunter2", KEY: "hunter2" },
  } as unknown as LaunchSpec;
  const offered = await resolveProgram(launch, [image], "/state");
  expect(offered.command(15_000, "")).toEqual(["/bin/echo", "15000", "/a b", "me", "${OSP_KEY}", "$KEY"]);
});
