import { join } from "node:path";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { oncePerBoot } from "#agent/host/inventory/slow-facts-cache.ts";
import { LinuxMachine } from "#agent/host/inventory/system-reader.ts";
import { readSlowFacts } from "#agent/host/inventory/slow-facts.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

import { Bundle } from "./agent-bundle.ts";

/** Bundles the agent once for all test projects that run agents. Starting from source takes twice as long. */
export default async function setUpBundle(): Promise<(() => Promise<void>) | undefined> {
  if (process.env["MUSTER_TEST_MAIN"] !== undefined) return undefined;
  const bundle = await Bundle.current();
  process.env["MUSTER_TEST_MAIN"] = bundle.main;
  process.env["MUSTER_TEST_COMPILED"] = bundle.compiled;
  const file = join(bundle.dir, "hardware.json");
  const read = () => readSlowFacts(new SystemClock(), 60_000);
  await oncePerBoot(read, { file, machine: new LinuxMachine(), software: SOFTWARE_VERSION });
  process.env["MUSTER_TEST_HARDWARE"] = file;
  return () => bundle[Symbol.asyncDispose]();
}
