import { setImmediate } from "node:timers/promises";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { Driver, LaunchSpec } from "#agent/instances/drivers/driver-interface.ts";

/** Provides the instance driver under test and stops all its instances on disposal. */
export interface DriverHarness extends AsyncDisposable {
  readonly driver: Driver;
  /** Returns launch parameters, unique per `n`, for an instance that runs until it is stopped. */
  launch(n: number): Promise<LaunchSpec>;
  /** Returns a new driver on the same host, as after an agent restart. */
  reopen(): Driver;
}

/** Contract tests for every instance driver. */
export function driverSuite(build: () => Promise<DriverHarness>, long = { timeout: 30_000 }): void {
  let harness: DriverHarness;
  beforeEach(async () => {
    harness = await build();
  });
  afterEach(() => harness[Symbol.asyncDispose]());

  test("an instance that is inspected while its state is cleared stays absent", long, async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    await driver.kill(launch.uuid);
    const clearing = driver.clearState(launch.uuid).then(() => true);
    while (!(await Promise.race([clearing, setImmediate(false)]))) await driver.inspect(launch.uuid);
    expect(await driver.inspect(launch.uuid)).toEqual({ state: "absent" });
  });

  test("a started instance runs as specified and survives an agent restart", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    expect(await driver.inspect(launch.uuid)).toEqual({ state: "absent" });
    const up = await driver.start(launch);
    const { run, memory, vcpus } = launch;
    expect(up).toMatchObject({ state: "up", run, memory, vcpus });
    expect(await driver.inspect(launch.uuid)).toEqual(up);
    const next = harness.reopen();
    expect(await next.list()).toEqual([launch.uuid]);
    expect(await next.inspect(launch.uuid)).toEqual(up);
    for (const { uuid, memory: bytes } of await next.usage()) {
      expect(uuid).toBe(launch.uuid);
      expect(bytes).toBeLessThan(2 * memory * 2 ** 20);
    }
  });

  test("a shutdown request stops the instance and is not reported as a successful exit", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    await driver.requestStop(launch.uuid);
    await vi.waitFor(async () => {
      expect(await driver.inspect(launch.uuid)).toMatchObject({
        state: "ended",
        run: launch.run,
        well: false,
      });
    }, long);
    await driver.clearState(launch.uuid);
    expect(await driver.inspect(launch.uuid)).toEqual({ state: "absent" });
    expect(await driver.list()).toEqual([]);
  });

  test("a restarted agent can kill one instance without affecting another", async () => {
    const [one, other] = [await harness.launch(1), await harness.launch(2)];
    await harness.driver.start(one);
    await harness.driver.start(other);
    const next = harness.reopen();
    await next.kill(one.uuid);
    expect((await next.inspect(one.uuid)).state).toBe("ended");
    await next.kill(one.uuid);
    await next.kill("nobody");
    expect((await next.inspect(other.uuid)).state).toBe("up");
  });

  test("a stopped instance can be started with new parameters", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    await driver.kill(launch.uuid);
    await driver.start({ ...launch, run: launch.run + 1, memory: 256 });
    expect(await driver.inspect(launch.uuid)).toMatchObject({
      state: "up",
      run: launch.run + 1,
      memory: 256,
    });
  });

  test("reports new limits only if they could be applied live", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    const isLive = await driver.setLimits(launch.uuid, { memory: 512, vcpus: 0.25 });
    expect(await driver.inspect(launch.uuid)).toMatchObject(
      isLive ? { memory: 512, vcpus: 0.25 } : { memory: launch.memory },
    );
  });
}
