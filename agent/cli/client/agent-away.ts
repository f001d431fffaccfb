import { CliError, CommandTimeoutError, ResponseError } from "./api-client.ts";

/** Whether `callApi` has failed as it does while the agent restarts: without a response, or with 503. */
export function isAgentAway(error: unknown): boolean {
  if (error instanceof ResponseError) return error.status === 503;
  return error instanceof CliError && !(error instanceof CommandTimeoutError);
}
