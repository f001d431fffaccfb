import { cpu } from "systeminformation/linux/cpu";
import { system } from "systeminformation/linux/system";

import type { SlowFacts } from "./slow-facts.ts";

// Runs `systeminformation` in a one-shot process: it blocks its thread on child processes, and a worker thread would
// leave most of its memory allocated for the agent's lifetime. Avoid `osInfo()`, which waits for DNS (`hostname -f`),
// and `networkInterfaces()`, which drops secondary addresses.

const [processor, machine] = await Promise.all([cpu(), system()]);
const model = [processor.manufacturer, processor.brand].filter((part) => part !== "").join(" ");
const facts: SlowFacts = {
  model: model === "" ? null : model,
  physicalCores: processor.physicalCores >= 1 ? processor.physicalCores : null,
  sockets: processor.processors >= 1 ? processor.processors : null,
  virtualization: machine.virtual ? machine.virtualHost || "unknown" : null,
};
process.stdout.write(JSON.stringify(facts));
