import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { Driver, Launch } from "#agent/instances/drivers/driver.ts";

/** Disposing of it ends all its instances. */
export interface DriverHarness extends AsyncDisposable {
  readonly driver: Driver;
  /** An instance that runs until it is ended; `n` makes it distinct. */
  launch(n: number): Promise<Launch>;
  /** As in the next life of the agent, on the same host. */
  reopen(): Driver;
}

/** What each driver of instances must do, whatever it runs. */
export function driverSuite(build: () => Promise<DriverHarness>, long = { timeout: 30_000 }): void {
  let harness: DriverHarness;
  beforeEach(async () => {
    harness = await build();
  });
  afterEach(() => harness[Symbol.asyncDispose]());

  test("what was started runs, as it was ordered, also for the next life of the agent", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    expect(await driver.see(launch.uuid)).toEqual({ state: "absent" });
    const up = await driver.start(launch);
    const { run, memory, vcpus } = launch;
    expect(up).toMatchObject({ state: "up", run, memory, vcpus });
    expect(await driver.see(launch.uuid)).toEqual(up);
    const next = harness.reopen();
    expect(await next.known()).toEqual([launch.uuid]);
    expect(await next.see(launch.uuid)).toEqual(up);
    for (const { uuid, memory: bytes } of await next.usage()) {
      expect(uuid).toBe(launch.uuid);
      expect(bytes).toBeLessThan(2 * memory * 2 ** 20);
    }
  });

  test("what is asked to end ends, and that was not its own success", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    await driver.ask(launch.uuid);
    await vi.waitFor(async () => {
      expect(await driver.see(launch.uuid)).toMatchObject({ state: "ended", run: launch.run, well: false });
    }, long);
    await driver.forget(launch.uuid);
    expect(await driver.see(launch.uuid)).toEqual({ state: "absent" });
    expect(await driver.known()).toEqual([]);
  });

  test("an instance is ended by force by any life of the agent, and its neighbour is left alone", async () => {
    const [one, other] = [await harness.launch(1), await harness.launch(2)];
    await harness.driver.start(one);
    await harness.driver.start(other);
    const next = harness.reopen();
    await next.kill(one.uuid);
    expect((await next.see(one.uuid)).state).toBe("ended");
    await next.kill(one.uuid);
    await next.kill("nobody");
    expect((await next.see(other.uuid)).state).toBe("up");
  });

  test("one that has ended can be started again, by a newer order", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    await driver.kill(launch.uuid);
    await driver.start({ ...launch, run: launch.run + 1, memory: 256 });
    expect(await driver.see(launch.uuid)).toMatchObject({ state: "up", run: launch.run + 1, memory: 256 });
  });

  test("other limits hold at once, or from the next start on", async () => {
    const { driver } = harness;
    const launch = await harness.launch(1);
    await driver.start(launch);
    const isLive = await driver.limit(launch.uuid, { memory: 512, vcpus: 2 });
    expect(await driver.see(launch.uuid)).toMatchObject(
      isLive ? { memory: 512, vcpus: 2 } : { memory: launch.memory },
    );
  });
}
