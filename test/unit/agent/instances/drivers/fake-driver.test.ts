import { expect, test } from "vitest";

import { FakeDriver } from "#agent/instances/drivers/fake-driver.ts";

test("an instance is up only after simulated_wait_time has elapsed", async () => {
  const driver = new FakeDriver();
  const launch = { uuid: "a", name: "a.example", system: "nothing", run: 1, memory: 64, vcpus: 1, home: "" };
  const start = driver.start({
    ...launch,
    installed: 1,
    nics: [],
    resolvedNics: [],
    disks: [],
    untilMs: null,
    params: { simulated_wait_time: "0.02" },
  });
  await expect(driver.inspect("a")).resolves.toEqual({ state: "absent" });
  await start;
  await expect(driver.inspect("a")).resolves.toMatchObject({ state: "up", run: 1 });
});
