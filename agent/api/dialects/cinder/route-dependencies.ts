import type { ApiDeps } from "#agent/api/ports.ts";

export interface CinderDeps extends Pick<ApiDeps, "commands" | "queries" | "clock"> {
  /** Whether the OpenStack Identity API is also served under `/v3`. */
  readonly identity: boolean;
}
