import type { Command } from "commander";

import {
  DEFAULT_START_TIMEOUT_S,
  policiesWith,
  type Policies,
  type PolicyOptions,
} from "#shared/contract/scaling-group-policies.ts";

import { CliError } from "./api-client.ts";
import { wholeNumber } from "./connection-options.ts";

// Options for the two most common Senlin policies: a load balancer with health checks, and self-healing.

export function withPolicyOptions(command: Command): Command {
  return command
    .option(
      "--port <port>",
      "serve the group over HTTP on this port of the load balancer hosts",
      wholeNumber(1, 65_535),
    )
    .option("--health-path <path>", "path at which a healthy instance returns 2xx or 3xx, such as /health")
    .option(
      "--start-timeout <s>",
      `seconds in which an updated instance must become healthy (default: ${DEFAULT_START_TIMEOUT_S})`,
      wholeNumber(1, 3000),
    )
    .option("--heal", "replace instances that have failed");
}

export function policiesFromFlags(policies: Policies, options: PolicyOptions): Policies {
  try {
    return policiesWith(policies, options);
  } catch (error) {
    throw error instanceof RangeError
      ? new CliError("health checks need a load balancer; add --port")
      : error;
  }
}
