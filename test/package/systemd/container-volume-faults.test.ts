import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, describe, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { selectSeeds } from "#test/sim/seeds.ts";

import { uncompressedPackage } from "./package-setup.ts";
import { VOLUME_STACK_SKIP_REASON, VOLUMES, VolumeStack } from "./volume-stack.ts";
import { NAMES } from "./wait-for-members.ts";

// Random faults overlap on three packaged hosts, under writes. A seed fixes the faults and their times, but not which
// host has which role by then. SIM_SEEDS=n runs n seeds, and SIM_SEED=k only that one.

const deb = uncompressedPackage();
/** Shorter and longer than each of the volumes' timeouts. */
const DURATIONS_MS = [500, 2000, 5000, 9000, 15_000];

interface Target {
  readonly stack: VolumeStack;
  readonly host: string;
  readonly other: string;
  readonly volume: string;
}

/** Applies a fault for as long as `during` takes. */
type Fault = (target: Target, during: () => Promise<void>) => Promise<void>;

/** A host may have no such process, or no power. */
const attempt = (stack: VolumeStack, script: string, host: string) => stack.run(script, host).catch(String);

const between =
  (begin: string, end = ":"): Fault =>
  async ({ stack, host }, during) => {
    await attempt(stack, begin, host);
    await during();
    await attempt(stack, end, host);
  };
const stall = (units: string): Fault =>
  between(`systemctl kill --signal=STOP ${units}`, `systemctl kill --signal=CONT ${units}`);

const FAULTS: Readonly<Record<string, Fault>> = {
  "cut the power": ({ stack, host }, during) => stack.hosts.cutPower([host], during),
  "cut a link": async ({ stack, host, other }, during) => {
    await using _cut = await stack.cut(host, [other]);
    await during();
  },
  "isolate the host": async ({ stack, host }, during) => {
    await using _cut = await stack.cut(
      host,
      NAMES.filter((one) => one !== host),
    );
    await during();
  },
  "stall the agent": stall("muster"),
  "stall the volumes": stall("'muster-volume-*'"),
  "stall the agent and the volumes": stall("muster 'muster-volume-*'"),
  "kill the agent": between("systemctl kill --kill-who=main --signal=KILL muster"),
  "kill the storage daemons": between("pkill -KILL '^qemu-(storage|nbd)'"),
  "kill nbdkit": between("pkill -KILL --oldest nbdkit"),
  "move a volume": async ({ stack, host, other, volume }) => {
    await attempt(stack, `timeout 15 muster volumes move ${volume} --to ${other}`, host);
  },
};

describe.skipIf(deb === "" || VOLUME_STACK_SKIP_REASON !== null)(
  "volumes under random faults",
  { timeout: 900_000 },
  () => {
    let stack: VolumeStack;

    beforeAll(async () => {
      stack = await VolumeStack.start(deb);
      await stack.expectRecovery();
    }, 1_800_000);
    afterAll(() => stack?.[Symbol.asyncDispose]());

    const plans = selectSeeds(20, 3).map((seed) => {
      const prng = new Prng(seed);
      const hosts = prng.shuffle(NAMES).slice(0, prng.between(2, NAMES.length));
      const steps = hosts.map((host) => ({
        name: prng.pick(Object.keys(FAULTS)),
        target: { host, other: prng.pick(NAMES.filter((one) => one !== host)), volume: prng.pick(VOLUMES) },
        afterMs: prng.below(10_000),
        lastsMs: prng.pick(DURATIONS_MS),
      }));
      return { seed, title: steps.map(({ name, target }) => `${name} (${target.host})`).join(", "), steps };
    });

    test.each(plans.map(({ seed, title, steps }) => [seed, title, steps] as const))(
      "SIM_SEED=%i: %s",
      async (_seed, _title, steps) => {
        await Promise.all(
          steps.map(async ({ name, target, afterMs, lastsMs }) => {
            await sleep(afterMs);
            await FAULTS[name]?.({ stack, ...target }, () => sleep(lastsMs));
          }),
        );
        await stack.expectRecovery();
      },
    );

    test("both copies of each volume, and the repository, are clean", () => stack.stopAndExpectClean());
  },
);
